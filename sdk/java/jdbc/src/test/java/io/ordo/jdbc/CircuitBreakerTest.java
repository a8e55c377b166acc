package io.ordo.jdbc;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.postgresql.ds.PGSimpleDataSource;

@Timeout(300)
class CircuitBreakerTest {
  @Test
  void afterAFailureOnlyOneDeliveryWaitsForTheDatabase() throws Exception {
    Semaphore calls = new Semaphore(0);
    Semaphore timeouts = new Semaphore(1);
    var silent =
        new PGSimpleDataSource() {
          @Override
          public Connection getConnection() throws SQLException {
            calls.release();
            timeouts.acquireUninterruptibly();
            throw new SQLException("silent", "08001");
          }
        };
    var database =
        new Database(silent, new CircuitBreaker(), Duration.ofHours(1), Duration.ofHours(1), false);
    Runnable deliver =
        () ->
            assertThatThrownBy(() -> database.breaker().begin(database, () -> {}))
                .hasMessageContaining("silent");
    deliver.run();
    new Thread(deliver).start();
    calls.acquire(2);
    deliver.run();
    assertThat(calls.availablePermits()).isZero();
    timeouts.release();
  }
}
