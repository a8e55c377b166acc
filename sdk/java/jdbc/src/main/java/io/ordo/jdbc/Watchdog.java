package io.ordo.jdbc;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import javax.sql.DataSource;

/** Limits JDBC calls from other threads, because a call on a silent connection never returns. */
final class Watchdog {
  private static final int CONNECTING_MAX = 1_024;
  private static final Semaphore CONNECTING = new Semaphore(CONNECTING_MAX);
  private static final Executor THREADS = Executors.newCachedThreadPool(Watchdog::daemon);
  private static final ScheduledThreadPoolExecutor TIMER =
      new ScheduledThreadPoolExecutor(1, Watchdog::daemon);

  static {
    TIMER.setRemoveOnCancelPolicy(true);
    TIMER.setKeepAliveTime(1, TimeUnit.MINUTES);
    TIMER.allowCoreThreadTimeOut(true);
  }

  private Watchdog() {}

  /** Runs an action, which may block, unless the result is canceled in time. */
  static Future<?> after(Duration time, Runnable action) {
    return TIMER.schedule(() -> THREADS.execute(action), time.toMillis(), TimeUnit.MILLISECONDS);
  }

  /** Starts an action, which may block, on another thread. */
  static void start(Runnable action) {
    THREADS.execute(action);
  }

  /** Gets a connection. One that comes too late is closed. */
  static Connection connect(DataSource source, Duration limit) throws SQLException {
    if (!CONNECTING.tryAcquire()) {
      throw new SQLTransientConnectionException(
          CONNECTING_MAX + " calls wait for a connection, which is the limit", "08004");
    }
    CompletableFuture<Connection> result = new CompletableFuture<>();
    THREADS.execute(() -> {
      try {
        Connection connection = source.getConnection();
        if (!result.complete(connection)) {
          connection.close();
        }
      } catch (Throwable e) {
        result.completeExceptionally(e);
      } finally {
        CONNECTING.release();
      }
    });
    try {
      return result.orTimeout(limit.toMillis(), TimeUnit.MILLISECONDS).join();
    } catch (CompletionException e) {
      if (e.getCause() instanceof SQLException sql) {
        throw sql;
      }
      if (e.getCause() instanceof RuntimeException unchecked) {
        throw unchecked;
      }
      throw new SQLTransientConnectionException("got no connection", "08001", e);
    }
  }

  private static Thread daemon(Runnable work) {
    Thread thread = new Thread(work, "ordo-jdbc");
    thread.setDaemon(true);
    return thread;
  }
}
