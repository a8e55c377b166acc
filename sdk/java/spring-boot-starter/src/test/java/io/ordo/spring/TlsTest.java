package io.ordo.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatIllegalArgumentException;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.ordo.Admin;
import io.ordo.OrdoClient;
import io.ordo.OrdoException;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.time.Duration;
import java.util.UUID;
import javax.net.ssl.SSLContext;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.ssl.SslAutoConfiguration;
import org.springframework.boot.ssl.SslBundle;
import org.springframework.boot.ssl.SslBundleRegistry;
import org.springframework.boot.ssl.pem.PemContent;
import org.springframework.boot.ssl.pem.PemSslStoreBundle;
import org.springframework.boot.ssl.pem.PemSslStoreDetails;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

/** Key stores, given contexts and SSL bundles, with a node that wants the admin's certificate. */
class TlsTest {
  private static final char[] PASSWORD = "secret".toCharArray();

  @TempDir static Path directory;
  private static SecuredNode node;

  @BeforeAll
  static void start() throws Exception {
    node = new SecuredNode(directory);
    node.run("cert init --dir other --node 1=127.0.0.1");
  }

  @AfterAll
  static void stop() {
    if (node != null) {
      node.close();
    }
  }

  @Test
  void storesOfBothFormatsWorkAlsoWithPemFiles() throws Exception {
    for (String type : new String[] {"PKCS12", "JKS"}) {
      assertAdmin(
          client()
              .trustStore(trustStore("pki", type), PASSWORD)
              .keyStore(keyStore(type), PASSWORD));
    }
    assertAdmin(client().ca(file("pki/ca.crt")).keyStore(keyStore("JKS"), PASSWORD));
  }

  @Test
  void aReplacedStoreIsUsedForTheNextConnection() throws Exception {
    Path trusted = trustStore("other", "JKS");
    try (OrdoClient client =
        client()
            .trustStore(trusted, PASSWORD)
            .certificate(file("pki/admin.crt"), file("pki/admin.key"))
            .build()) {
      assertDistrusts(client.admin());
      Files.move(trustStore("pki", "JKS"), trusted, StandardCopyOption.ATOMIC_MOVE);
      assertAdmin(client.admin());
    }
  }

  @Test
  void aGivenContextStillVerifiesTheNodesName() {
    SSLContext context = bundle("pki").createSslContext();
    assertAdmin(client().sslContext(context));
    try (OrdoClient client = client().sslContext(context).serverName("other.invalid").build()) {
      assertDistrusts(client.admin());
    }
  }

  @Test
  void aBundleIsUsedAndReloaded() {
    withBundle("other")
        .run(context -> {
          assertDistrusts(context.getBean(Admin.class));
          context.getBean(SslBundleRegistry.class).updateBundle("ordo", bundle("pki"));
          assertAdmin(context.getBean(Admin.class));
        });
    withBundle("pki")
        .withPropertyValues("spring.ssl.bundle.pem.ordo.options.enabled-protocols=TLSv1.3")
        .run(context -> assertAdmin(context.getBean(Admin.class)));
  }

  @Test
  void aMistakeWithABundleFailsTheStartup() {
    assertFails("ordo.ca=ca.crt", "ordo.ssl.bundle is set together with ordo.ca");
    assertFails("ordo.ssl.bundle=typo", "ordo.ssl.bundle is \"typo\"");
    assertFails("spring.ssl.bundle.pem.ordo.options.ciphers=ROT13", "ROT13");
  }

  @Test
  void conflictingOrUnusableSettingsAreNamed() throws Exception {
    Path trusted = trustStore("pki", "PKCS12");
    Path keys = keyStore("PKCS12");
    Path ca = file("pki/ca.crt");
    SSLContext blank = SSLContext.getInstance("TLS");

    assertInvalid("ca and trustStore are both", client().ca(ca).trustStore(trusted, PASSWORD));
    assertInvalid(
        "certificate and keyStore are both", client().certificate(ca, ca).keyStore(keys, PASSWORD));
    assertInvalid("sslContext and ca are both", client().sslContext(blank).ca(ca));
    assertInvalid("sslContext and keyStore", client().sslContext(blank).keyStore(keys, PASSWORD));
    assertInvalid("sslContext is not usable", client().sslContext(blank));
    assertInvalid("needs TLS", client().keyStore(keys, PASSWORD));
    assertInvalid("that the password opens", client().trustStore(trusted, "secret2".toCharArray()));
    assertInvalid("trustStore " + ca + " must be a PKCS", client().trustStore(ca, PASSWORD));
    assertInvalid("with a trusted certificate", client().trustStore(keys, PASSWORD));
    assertInvalid("with a private key", client().ca(ca).keyStore(trusted, PASSWORD));
  }

  private static Path file(String name) {
    return directory.resolve(name);
  }

  private static OrdoClient.Builder client() {
    return OrdoClient.builder().addresses(node.address());
  }

  private static ApplicationContextRunner withBundle(String trusted) {
    String prefix = "spring.ssl.bundle.pem.ordo.";
    return new ApplicationContextRunner()
        .withConfiguration(
            AutoConfigurations.of(OrdoAutoConfiguration.class, SslAutoConfiguration.class))
        .withPropertyValues(
            "ordo.cluster=" + node.address(),
            "ordo.ssl.bundle=ordo",
            prefix + "truststore.certificate=" + file(trusted + "/ca.crt"),
            prefix + "keystore.certificate=" + file("pki/admin.crt"),
            prefix + "keystore.private-key=" + file("pki/admin.key"));
  }

  private static SslBundle bundle(String trusted) {
    return SslBundle.of(
        new PemSslStoreBundle(
            PemSslStoreDetails.forCertificate(file("pki/admin.crt").toString())
                .withPrivateKey(file("pki/admin.key").toString()),
            PemSslStoreDetails.forCertificate(file(trusted + "/ca.crt").toString())));
  }

  private static Path trustStore(String pki, String type) throws Exception {
    KeyStore store = KeyStore.getInstance(type);
    store.load(null, null);
    store.setCertificateEntry(
        "ca", PemContent.load(file(pki + "/ca.crt")).getCertificates().get(0));
    return write(store);
  }

  private static Path keyStore(String type) throws Exception {
    KeyStore store = KeyStore.getInstance(type);
    store.load(null, null);
    store.setKeyEntry(
        "admin",
        PemContent.load(file("pki/admin.key")).getPrivateKey(),
        PASSWORD,
        PemContent.load(file("pki/admin.crt")).getCertificates().toArray(Certificate[]::new));
    return write(store);
  }

  private static Path write(KeyStore store) throws Exception {
    Path file = Files.createTempFile(directory, "store", "");
    try (OutputStream out = Files.newOutputStream(file)) {
      store.store(out, PASSWORD);
    }
    return file;
  }

  private static void assertAdmin(OrdoClient.Builder builder) {
    try (OrdoClient client = builder.build()) {
      assertAdmin(client.admin());
    }
  }

  private static void assertAdmin(Admin admin) {
    String name = "tls-" + UUID.randomUUID();
    assertThat(admin.timeout(Duration.ofMinutes(2)).createInterface(name).name()).isEqualTo(name);
  }

  private static void assertDistrusts(Admin admin) {
    assertThatThrownBy(admin.timeout(Duration.ofMinutes(2))::clusterStatus)
        .isInstanceOf(OrdoException.class)
        .hasMessageContaining("TLS with " + node.address() + " failed");
  }

  private static void assertFails(String property, String text) {
    withBundle("pki")
        .withPropertyValues(property)
        .run(context -> assertThat(context).getFailure().hasStackTraceContaining(text));
  }

  private static void assertInvalid(String text, OrdoClient.Builder builder) {
    assertThatIllegalArgumentException()
        .isThrownBy(builder::build)
        .withMessageContaining(text)
        .withMessageNotContaining("secret");
  }
}
