package io.ordo;

import com.google.protobuf.ByteString;
import io.grpc.netty.GrpcSslContexts;
import io.netty.handler.ssl.SslContext;
import io.netty.handler.ssl.SslContextBuilder;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import javax.net.ssl.SSLException;

/** The CA, client certificate and token. Their files are read again for each new connection. */
final class Credentials {
  private static final int FILE_BYTES_MAX = 1 << 20;

  /** The credentials at one time. A new instance means that a file has changed. */
  static final class Snapshot {
    private final List<ByteString> files;

    /** Null for plaintext. */
    final SslContext tls;

    /** Null without a token. */
    final String token;

    private Snapshot(List<ByteString> files, SslContext tls, String token) {
      this.files = files;
      this.tls = tls;
      this.token = token;
    }
  }

  private final Path ca;
  private final Path certificate;
  private final Path key;
  private final Path tokenFile;
  private final String token;
  private final Log unreadable = new Log();
  private Snapshot last;

  Credentials(Path ca, Path certificate, Path key, Path tokenFile, String token) {
    if (certificate != null && ca == null) {
      throw new IllegalArgumentException("a client certificate needs TLS; set the CA too");
    }
    this.ca = ca;
    this.certificate = certificate;
    this.key = key;
    this.tokenFile = tokenFile;
    this.token = token;
    last = load();
  }

  boolean hasPlaintextToken() {
    return ca == null && (token != null || tokenFile != null);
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

  private Snapshot load() {
    List<ByteString> files =
        List.of(
            read("ca", ca),
            read("certificate", certificate),
            read("key", key),
            read("tokenFile", tokenFile));
    if (last != null && last.files.equals(files)) {
      return last;
    }
    String secret = tokenFile == null ? token : files.get(3).toStringUtf8();
    return new Snapshot(
        files,
        ca == null ? null : tls(files.get(0), files.get(1), files.get(2)),
        secret == null ? null : checked(secret.strip()));
  }

  private String checked(String secret) {
    if (secret.isEmpty() || !secret.chars().allMatch(c -> c > ' ' && c < 127)) {
      throw new IllegalArgumentException(
          (tokenFile == null ? "token" : "tokenFile " + tokenFile)
              + " must hold one token: printable ASCII without spaces");
    }
    return secret;
  }

  private SslContext tls(ByteString caPem, ByteString certificatePem, ByteString keyPem) {
    String problem = "ca " + ca + " must hold certificates in PEM format";
    try {
      SslContextBuilder builder = GrpcSslContexts.forClient().trustManager(caPem.newInput());
      if (certificate != null) {
        problem =
            "certificate "
                + certificate
                + " and key "
                + key
                + " must hold a certificate and its unencrypted PKCS #8 key in PEM format";
        builder.keyManager(certificatePem.newInput(), keyPem.newInput());
      }
      return builder.build();
    } catch (SSLException | IllegalArgumentException e) {
      throw new IllegalArgumentException(problem, e);
    }
  }

  private static ByteString read(String setting, Path path) {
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
