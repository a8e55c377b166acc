package io.ordo.spring;

import static io.ordo.spring.Support.application;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.ordo.Admin;
import io.ordo.Message;
import io.ordo.OrdoClient;
import io.ordo.Producer;
import io.ordo.Reason;
import io.ordo.RefusedException;
import io.ordo.junit.OrdoServer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.core.env.SystemEnvironmentPropertySource;

/** The properties, and the beans that they configure. */
class PropertiesTest {
  @Test
  void theVariablesOfTheCommandLineSetTheProperties() {
    Map<String, Object> variables =
        Map.of(
            "ORDO_CLUSTER", "a:1,b:2",
            "ORDO_CA", "ca.crt",
            "ORDO_CERT", "lab.crt",
            "ORDO_KEY_FILE", "lab.key",
            "ORDO_SERVER_NAME", "ordo.example",
            "ORDO_TOKEN", "secret",
            "ORDO_TOKEN_FILE", "lab.token");
    var source = new SystemEnvironmentPropertySource("systemEnvironment", variables);

    OrdoProperties p =
        new Binder(ConfigurationPropertySources.from(source))
            .bindOrCreate("ordo", OrdoProperties.class);

    assertThat(p.cluster()).containsExactly("a:1", "b:2");
    assertThat(List.of(p.ca(), p.cert(), p.keyFile(), p.serverName(), p.token(), p.tokenFile()))
        .containsExactly("ca.crt", "lab.crt", "lab.key", "ordo.example", "secret", "lab.token");
    assertThat(p.toString()).doesNotContain("secret");
  }

  @ParameterizedTest
  @CsvSource({
    "ordo.cluster=, address",
    "ordo.cluster=no-port, no-port",
    "ordo.ca=missing.crt, missing.crt",
    "ordo.cert=lab.crt, ordo.cert and ordo.key-file",
    "ordo.token=a ordo.token-file=b, ordo.token and ordo.token-file",
    "ordo.call-timeout=0, ordo.call-timeout",
    "ordo.call-timeout=2d, timeout is PT48H",
    "ordo.restart-interval=0, ordo.restart-interval",
    "ordo.producer.queue-size=2GB, ordo.producer.queue-size is 2147483648"
  })
  void aBadSettingFailsTheStartup(String settings, String text) {
    application()
        .withPropertyValues(settings.split(" "))
        .run(context -> assertThat(context).getFailure().hasStackTraceContaining(text));
  }

  @Test
  void theProducerFollowsItsSettings() {
    application()
        .withPropertyValues("ordo.producer.on-refusal=give-up", "ordo.ca=", "ordo.token=")
        .run(context -> {
          context.getBean(Admin.class).createInterface("paused");
          context.getBean(Admin.class).pauseInterface("paused");

          assertThatThrownBy(() -> context.getBean(Producer.class).send("paused", Message.of("x")))
              .isInstanceOfSatisfying(
                  RefusedException.class, e -> assertThat(e.reason()).isEqualTo(Reason.PAUSED));
        });
  }

  @Test
  void theApplicationsOwnClientIsUsed() {
    application()
        .withPropertyValues("ordo.cluster=unused")
        .withBean(OrdoClient.class, () -> OrdoClient.connect(OrdoServer.shared().address()))
        .run(context ->
            assertThat(context.getBean(Admin.class).createInterface("own").name())
                .isEqualTo("own"));
  }

  @Test
  void theHealthIndicatorIsOptional() {
    application()
        .withPropertyValues("management.health.ordo.enabled=false")
        .run(context -> assertThat(context).doesNotHaveBean("ordoHealthIndicator"));
    application()
        .withClassLoader(
            new FilteredClassLoader(
                HealthIndicator.class,
                org.springframework.boot.actuate.health.HealthIndicator.class))
        .run(context -> assertThat(context).doesNotHaveBean("ordoHealthIndicator"));
  }

  @Test
  void theHealthIndicatorOfSpringBoot3IsOptionalToo() {
    var type = org.springframework.boot.actuate.health.HealthIndicator.class;
    var boot3 = application().withClassLoader(new FilteredClassLoader(HealthIndicator.class));
    boot3.run(context -> assertThat(context).hasSingleBean(type));
    for (String name : new String[] {"ordo", "defaults"}) {
      boot3
          .withPropertyValues("management.health." + name + ".enabled=false")
          .run(context -> assertThat(context).doesNotHaveBean("ordoHealthIndicator"));
    }
    application().run(context -> assertThat(context).doesNotHaveBean(type));
  }

  @ParameterizedTest
  @CsvSource({"2.7.18, true", "3.4.13, true", "3.5.0, false", "3.10.0, false", "4.2.0, false"})
  void anOlderSpringBootIsNamedInAWarning(String version, boolean old) {
    assertThat(BootVersionCheck.problem(version).filter(it -> it.contains(version)).isPresent())
        .isEqualTo(old);
  }

  @Test
  void theJarDescribesItsPropertiesToEditors() throws IOException {
    Path metadata = Path.of("target/classes/META-INF/spring-configuration-metadata.json");

    assertThat(Files.readString(metadata, UTF_8))
        .contains("\"ordo.token-file\"", "\"ordo.worker.drain-timeout\"", "Turns TLS on.");
  }
}
