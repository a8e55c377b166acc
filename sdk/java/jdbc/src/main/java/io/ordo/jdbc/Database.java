package io.ordo.jdbc;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import javax.sql.DataSource;

/**
 * A data source with the receiver's time limits.
 *
 * @param timeout the limit of the receiver's own statements
 * @param connectsOnCaller whether it waits for a connection on the calling thread, without a limit
 */
record Database(
    DataSource source,
    CircuitBreaker breaker,
    Duration timeout,
    Duration handlerTimeout,
    boolean connectsOnCaller) {
  /** When a connection counts as silent. A database that works has reported its timeout by then. */
  Duration silenceMax() {
    return timeout.plus(timeout.dividedBy(2));
  }

  Database withLimits(Duration timeout, Duration handlerTimeout) {
    return new Database(source, breaker, timeout, handlerTimeout, connectsOnCaller);
  }

  /** For the application's own calls, since a data source may choose its database by the thread. */
  Database onCaller() {
    return new Database(source, breaker, timeout, handlerTimeout, true);
  }

  Connection connect() throws SQLException {
    return connectsOnCaller ? source.getConnection() : Watchdog.connect(source, silenceMax());
  }
}
