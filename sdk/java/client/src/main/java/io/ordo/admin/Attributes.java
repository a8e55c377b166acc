package io.ordo.admin;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Arrays;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;

/** The key and headers of a message. {@link #toString} shows neither. */
public final class Attributes {
  private final byte[] key;
  private final Map<String, String> headers;

  /** Copies the arguments. */
  public Attributes(byte[] key, Map<String, String> headers) {
    this.key = key.clone();
    this.headers = Collections.unmodifiableMap(new LinkedHashMap<>(headers));
  }

  /** Returns the key, which is empty if the message has none. */
  public byte[] key() {
    return key.clone();
  }

  /** Returns the key as UTF-8 text. */
  public String keyText() {
    return new String(key, UTF_8);
  }

  /** Returns the headers. */
  public Map<String, String> headers() {
    return headers;
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof Attributes it
        && Arrays.equals(key, it.key)
        && headers.equals(it.headers);
  }

  @Override
  public int hashCode() {
    return 31 * Arrays.hashCode(key) + headers.hashCode();
  }

  @Override
  public String toString() {
    return "Attributes[key of " + key.length + " bytes, " + headers.size() + " headers]";
  }
}
