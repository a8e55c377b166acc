package io.ordo.hapi;

import io.ordo.junit.OrdoServer;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** A CA with certificates for the gateway, a sender and a laboratory, from {@code ordo cert}. */
record Certificates(Path directory) {
  static Certificates create(OrdoServer ordo, Path directory) {
    String dir = directory.toString();
    ordo.run("cert", "init", "--dir", dir, "--node", "1=127.0.0.1", "--client", "sender");
    ordo.run("cert", "server", "gateway", "--dir", dir, "--host", "127.0.0.1");
    ordo.run("cert", "server", "laboratory", "--dir", dir, "--host", "127.0.0.1");
    return new Certificates(directory);
  }

  /** The keys of a {@code tls} table in the gateway's configuration. */
  String gatewaySettings() {
    return "ca = '%1$s/ca.crt'\ncertificate = '%1$s/gateway.crt'\nkey = '%1$s/gateway.key'\n"
        .formatted(directory);
  }

  /** Presents the certificate {@code name}, and trusts the CA of {@code peers}. */
  SSLContext context(String name, Certificates peers) throws IOException, GeneralSecurityException {
    char[] password = "test".toCharArray();
    KeyStore own = emptyStore();
    own.setKeyEntry(name, key(name), password, new Certificate[] {certificate(name)});
    KeyManagerFactory keys = KeyManagerFactory.getInstance("SunX509");
    keys.init(own, password);

    KeyStore trusted = emptyStore();
    trusted.setCertificateEntry("ca", peers.certificate("ca"));
    TrustManagerFactory trust = TrustManagerFactory.getInstance("PKIX");
    trust.init(trusted);

    SSLContext context = SSLContext.getInstance("TLS");
    context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
    return context;
  }

  private Certificate certificate(String name) throws IOException, GeneralSecurityException {
    try (InputStream pem = Files.newInputStream(directory.resolve(name + ".crt"))) {
      return CertificateFactory.getInstance("X.509").generateCertificate(pem);
    }
  }

  private PrivateKey key(String name) throws IOException, GeneralSecurityException {
    String pem = Files.readString(directory.resolve(name + ".key"));
    byte[] der = Base64.getMimeDecoder().decode(pem.replaceAll("-----[A-Z ]+-----", ""));
    return KeyFactory.getInstance("EC").generatePrivate(new PKCS8EncodedKeySpec(der));
  }

  private static KeyStore emptyStore() throws IOException, GeneralSecurityException {
    KeyStore store = KeyStore.getInstance("JKS");
    store.load(null, null);
    return store;
  }
}
