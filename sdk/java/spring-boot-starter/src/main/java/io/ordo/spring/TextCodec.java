package io.ordo.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.ordo.Outcome;
import io.ordo.Payloads;
import java.nio.charset.Charset;
import java.util.function.Function;

/** The conversions of a method's {@code String} payload and result. */
record TextCodec(Function<byte[], String> decoder, Function<String, Outcome> completer) {
  /** For a method without an {@link OrdoText}. */
  static final TextCodec STANDARD =
      new TextCodec(
          b -> Payloads.isHl7(b) ? Payloads.decodeHl7(b) : Payloads.decode(b, UTF_8),
          Outcome::complete);

  static TextCodec of(String name, boolean hl7) {
    if (hl7 && name.isEmpty()) {
      return new TextCodec(Payloads::decodeHl7, Outcome::complete);
    }
    Charset charset = name.isEmpty() ? UTF_8 : charset(name);
    return hl7
        ? new TextCodec(
            b -> Payloads.decodeHl7(b, charset),
            t ->
                Payloads.isHl7(t)
                    ? Outcome.complete(Payloads.encodeHl7(t, charset))
                    : Outcome.complete(t))
        : new TextCodec(
            b -> Payloads.decode(b, charset), t -> Outcome.complete(Payloads.encode(t, charset)));
  }

  private static Charset charset(String name) {
    try {
      return Charset.forName(name);
    } catch (IllegalArgumentException e) {
      throw new IllegalArgumentException(
          "the charset of @OrdoText is '"
              + name
              + "'; it must be a Java charset, such as ISO-8859-1",
          e);
    }
  }
}
