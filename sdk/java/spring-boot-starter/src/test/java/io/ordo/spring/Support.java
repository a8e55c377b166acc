package io.ordo.spring;

import io.ordo.junit.OrdoServer;
import java.time.Duration;
import org.awaitility.Awaitility;
import org.awaitility.core.ConditionFactory;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

/** What the tests of this module share. */
final class Support {
  private Support() {}

  /** An application that uses the shared server. */
  static ApplicationContextRunner application() {
    return new ApplicationContextRunner()
        .withConfiguration(AutoConfigurations.of(OrdoAutoConfiguration.class))
        .withPropertyValues(
            "ordo.cluster=" + OrdoServer.shared().address(), "ordo.call-timeout=2m");
  }

  static ConditionFactory eventually() {
    return Awaitility.await().atMost(Duration.ofMinutes(2)).pollInterval(Duration.ofMillis(20));
  }
}
