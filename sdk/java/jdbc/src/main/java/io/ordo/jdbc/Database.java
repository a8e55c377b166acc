package io.ordo.jdbc;

import java.time.Duration;
import java.util.Optional;
import javax.sql.DataSource;

/**
 * A data source with the receiver's time limits.
 *
 * @param timeout the limit of the receiver's own statements
 */
record Database(
    DataSource source,
    CircuitBreaker breaker,
    Duration timeout,
    Optional<Duration> handlerTimeout) {
  /** When a connection counts as silent. A database that works has reported its timeout by then. */
  Duration silenceMax() {
    return timeout.plus(timeout.dividedBy(2));
  }
}
