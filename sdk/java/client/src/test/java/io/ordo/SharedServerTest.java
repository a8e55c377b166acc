package io.ordo;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.ordo.junit.OrdoExtension;
import java.time.Duration;
import java.util.UUID;
import org.assertj.core.api.ThrowableAssert.ThrowingCallable;
import org.awaitility.Awaitility;
import org.awaitility.core.ConditionFactory;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

/** Gives each test a client of the shared server, and an unused interface name. */
@Timeout(300)
abstract class SharedServerTest {
  static final Duration WAIT_MAX = Duration.ofMinutes(2);

  @RegisterExtension static final OrdoExtension ordo = OrdoExtension.shared();

  final String name = "t" + Long.toHexString(UUID.randomUUID().getLeastSignificantBits());
  final OrdoClient client = OrdoClient.connect(ordo.address());
  final Admin admin = client.admin().timeout(WAIT_MAX);

  @AfterEach
  void closeClient() {
    client.close();
  }

  void send(Message message) {
    try (Producer producer = client.producer().start()) {
      producer.send(name, message);
    }
  }

  static ConditionFactory await() {
    return Awaitility.await().atMost(WAIT_MAX).pollInterval(Duration.ofMillis(20));
  }

  static void assertRefused(Reason reason, ThrowingCallable call) {
    assertThatThrownBy(call)
        .isInstanceOfSatisfying(
            RefusedException.class, error -> assertThat(error.reason()).isEqualTo(reason));
  }
}
