package io.ordo.jdbc;

import java.sql.SQLException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;

/**
 * Lets one delivery at a time wait for a database that gives no connections. Thousands of
 * subscriptions would otherwise take turns at timing out before they said so.
 */
final class CircuitBreaker {
  /** How long the others wait for a try, so that they all go on once the database is back. */
  private static final long SHARED_FOR = TimeUnit.SECONDS.toNanos(1);

  private final AtomicLong successes = new AtomicLong();
  private final ReentrantLock trying = new ReentrantLock();
  private volatile long triedAt;
  private volatile SQLException failure;

  Transaction begin(Database database, Runnable onStuck) throws SQLException, InterruptedException {
    SQLException known = failure;
    if (known == null) {
      return connect(database, onStuck);
    }
    if (!trying.tryLock(triedAt + SHARED_FOR - System.nanoTime(), TimeUnit.NANOSECONDS)) {
      throw known;
    }
    try {
      triedAt = System.nanoTime();
      return connect(database, onStuck);
    } finally {
      trying.unlock();
    }
  }

  /** Returns false if others get connections, so that the pool is only busy. */
  boolean isDown() {
    return failure != null;
  }

  private Transaction connect(Database database, Runnable onStuck) throws SQLException {
    long before = successes.get();
    try {
      Transaction transaction = new Transaction(database, onStuck);
      successes.incrementAndGet();
      failure = null;
      return transaction;
    } catch (SQLException | RuntimeException e) {
      if (successes.get() == before) {
        failure = new SQLException(e);
      }
      throw e;
    }
  }
}
