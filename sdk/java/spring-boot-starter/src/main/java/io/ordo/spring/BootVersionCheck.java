package io.ordo.spring;

import java.util.Optional;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.SpringBootVersion;
import org.springframework.context.ApplicationContextInitializer;
import org.springframework.context.ConfigurableApplicationContext;

/**
 * Warns of an unsupported Spring Boot. It is listed in spring.factories, which also those versions
 * read that ignore the auto-configuration.
 */
final class BootVersionCheck
    implements ApplicationContextInitializer<ConfigurableApplicationContext> {
  @Override
  public void initialize(ConfigurableApplicationContext context) {
    problem(SpringBootVersion.getVersion())
        .ifPresent(LogFactory.getLog(BootVersionCheck.class)::warn);
  }

  static Optional<String> problem(String version) {
    return Optional.ofNullable(version)
        .filter(it -> it.matches("([12]|3\\.[0-4])\\..*"))
        .map(it ->
            "Spring Boot is version "
                + it
                + ", but ordo-spring-boot-starter supports only 3.5 and later, so its beans,"
                + " handlers, health indicator or metrics may be missing; upgrade Spring Boot,"
                + " or use ordo-client without the starter");
  }
}
