package io.ordo;

import com.google.protobuf.ByteString;
import io.netty.handler.ssl.SslContext;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

/** The CA, client certificate and token. Their files are read again for each new connection. */
final class Credentials {
  private static final int FILE_BYTES_MAX = 1 << 20;

  /** The credentials at one time. A new instance means that they have changed. */
  static final class Snapshot {
    private final List<Object> sources;

    /** Null for plaintext. */
    final SslContext tls;

    /** Null without a token. */
    final String token;

    private Snapshot(List<Object> sources, SslContext tls, String token) {
      this.sources = sources;
      this.tls = tls;
      this.token = token;
    }
  }

  private final TlsSettings tls;
  private final Path tokenFile;
  private final String token;
  private final Log unreadable = new Log();
  private Snapshot last;
  private final Log waiting = new Log();
  private volatile boolean hasWorked;

  Credentials(TlsSettings tls, Path tokenFile, String token) {
    this.tls = tls;
    this.tokenFile = tokenFile;
    this.token = token;
    last = load();
  }

  boolean hasPlaintextToken() {
    return !tls.isOn() && (token != null || tokenFile != null);
  }

  /**
   * Reads the files. While they are unusable, as in the middle of a rotation, the previous contents
   * stay in use.
   */
  synchronized Snapshot current() {
    try {
      last = load();
    } catch (IllegalArgumentException e) {
      unreadable.warn("keeping the previous credentials: " + e.getMessage());
    }
    return last;
  }

  /** Records that a node has accepted a call. */
  void accepted() {
    hasWorked = true;
  }

  /** Returns true, and logs it, if the client should wait for a new token in its file. */
  boolean awaitsRenewal(Refusal refusal) {
    boolean renewable =
        refusal.reason == Reason.CREDENTIALS_EXPIRED || refusal.reason == Reason.UNAUTHENTICATED;
    if (!renewable || tokenFile == null || !hasWorked) {
      return false;
    }
    waiting.warn("waiting for a new token in the token file: " + refusal.getMessage());
    return true;
  }

  private Snapshot load() {
    TlsSettings.Material material = tls.read();
    ByteString tokenBytes = read("tokenFile", tokenFile);
    List<Object> sources = List.of(material, tokenBytes);
    if (last != null && last.sources.equals(sources)) {
      return last;
    }
    String secret = tokenFile == null ? token : tokenBytes.toStringUtf8();
    return new Snapshot(
        sources, tls.context(material), secret == null ? null : checked(secret.strip()));
  }

  private String checked(String secret) {
    if (secret.isEmpty() || !secret.chars().allMatch(c -> c > ' ' && c < 127)) {
      throw new IllegalArgumentException(
          (tokenFile == null ? "token" : "tokenFile " + tokenFile)
              + " must hold one token: printable ASCII without spaces");
    }
    return secret;
  }

  static ByteString read(String setting, Path path) {
    if (path == null) {
      return ByteString.EMPTY;
    }
    try (InputStream in = Files.newInputStream(path)) {
      byte[] bytes = in.readNBytes(FILE_BYTES_MAX + 1);
      if (bytes.length > FILE_BYTES_MAX) {
        throw new IllegalArgumentException(
            setting + " " + path + " has more than " + FILE_BYTES_MAX + " bytes");
      }
      return ByteString.copyFrom(bytes);
    } catch (IOException e) {
      throw new IllegalArgumentException(setting + " " + path + " cannot be read: " + e, e);
    }
  }
}
