package io.ordo.jdbc;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.sql.SQLException;
import java.util.UUID;

/**
 * Keeps the transaction of a receiver that has vanished from locking a position in PostgreSQL for
 * hours. All settings end with the transaction.
 */
final class PostgresSessions {
  private PostgresSessions() {}

  /** Other databases use PostgreSQL's driver too, and may lack these functions. */
  static boolean areSupported(Transaction transaction) throws SQLException {
    if (!"PostgreSQL".equals(transaction.productName())) {
      return false;
    }
    try {
      begin(transaction, 0);
      limitIdleTime(transaction);
      return true;
    } catch (SQLException e) {
      if (PositionTable.isPassing(e)) {
        throw e;
      }
      return false;
    }
  }

  /** The number of the shared advisory lock by which the transactions of one position are found. */
  static long markOf(String table, UUID interfaceId, String destination) {
    String name = table + " " + interfaceId + " " + destination;
    return UUID.nameUUIDFromBytes(name.getBytes(UTF_8)).getMostSignificantBits() >>> 1;
  }

  /** Turns on the server's keepalives, and marks the transaction. */
  static void begin(Transaction transaction, long mark) throws SQLException {
    transaction.execute(
        """
        SELECT set_config('tcp_keepalives_idle', '10', true),
          set_config('tcp_keepalives_interval', '5', true),
          set_config('tcp_keepalives_count', '3', true), pg_try_advisory_xact_lock_shared(?)
        """,
        mark);
  }

  static void limitIdleTime(Transaction transaction) throws SQLException {
    transaction.execute(
        "SELECT set_config('idle_in_transaction_session_timeout', ?, true)",
        transaction.timeoutSeconds() + "s");
  }

  /**
   * Rolls back the old transactions with this mark, which only the owner of the grant may do. A
   * proxy can answer the keepalives of a receiver that vanished in its handler.
   */
  static void endOthers(Transaction transaction, long mark) throws SQLException {
    transaction.execute(
        """
        SELECT pg_terminate_backend(pid) FROM pg_locks JOIN pg_stat_activity USING (pid)
        WHERE locktype = 'advisory' AND (classid::bigint << 32 | objid::bigint) = ?
          AND datname = current_database() AND xact_start < now() - ? * interval '1 second'
        """,
        mark,
        transaction.timeoutSeconds());
  }
}
