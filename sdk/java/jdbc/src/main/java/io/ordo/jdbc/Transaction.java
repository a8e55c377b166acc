package io.ordo.jdbc;

import io.ordo.Answer;
import io.ordo.Delivery;
import java.lang.System.Logger.Level;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.time.Duration;
import java.util.concurrent.Future;

/** A connection that is borrowed for one transaction. Closing rolls back unless it committed. */
final class Transaction implements AutoCloseable {
  interface Reader<T> {
    T read(PreparedStatement executed) throws SQLException;
  }

  private static final System.Logger LOG = System.getLogger(JdbcReceiver.class.getName());
  private static final int VALIDATION_SECONDS_MAX = 10;

  /** How long an abort waits for a call in progress, which must not run after a pool's reset. */
  private static final Duration CALL_WAIT_MAX = Duration.ofSeconds(1);

  private final Fence fence = new Fence();
  private final Connection borrowed;

  /** The borrowed connection behind the fence, for both the receiver and the handler. */
  private final Connection connection;

  private final boolean autoCommit;
  private final Database database;
  private final Runnable onStuck;
  private Future<?> deadline;
  private boolean ended;
  private boolean released;
  private boolean breaking;

  Transaction(Database database) throws SQLException {
    this(database, () -> {});
  }

  /** When a time limit passes, it runs {@code onStuck} and breaks the connection. */
  Transaction(Database database, Runnable onStuck) throws SQLException {
    this.database = database;
    this.onStuck = onStuck;
    borrowed = database.connect();
    connection = fence.around(borrowed);
    limit(database.silenceMax());
    try {
      autoCommit = connection.getAutoCommit();
      connection.setAutoCommit(false);
    } catch (SQLException | RuntimeException e) {
      release();
      throw e;
    }
  }

  String productName() throws SQLException {
    return connection.getMetaData().getDatabaseProductName();
  }

  int timeoutSeconds() {
    return (int) database.timeout().toSeconds();
  }

  /** Runs one of the receiver's own statements, and returns the number of changed rows. */
  int execute(String sql, Object... values) throws SQLException {
    return run(sql, PreparedStatement::getUpdateCount, values);
  }

  <T> T run(String sql, Reader<T> reader, Object... values) throws SQLException {
    limit(database.silenceMax());
    try (PreparedStatement statement = connection.prepareStatement(sql)) {
      statement.setQueryTimeout(timeoutSeconds());
      for (int i = 0; i < values.length; i++) {
        statement.setObject(i + 1, values[i]);
      }
      statement.execute();
      return reader.read(statement);
    }
  }

  /**
   * Runs a handler under its own limit, with a connection on which it cannot end the transaction.
   */
  Answer handle(JdbcDeliveryHandler handler, Delivery delivery) throws Exception {
    limit(database.handlerTimeout());
    try {
      return handler.handle(
          (Connection)
              Proxy.newProxyInstance(
                  Transaction.class.getClassLoader(),
                  new Class<?>[] {Connection.class},
                  this::invoke),
          delivery);
    } finally {
      limit(database.silenceMax());
    }
  }

  Savepoint savepoint() throws SQLException {
    return connection.setSavepoint();
  }

  void rollBackTo(Savepoint savepoint) throws SQLException {
    connection.rollback(savepoint);
  }

  void commit() throws SQLException {
    limit(database.silenceMax());
    connection.commit();
    ended = true;
  }

  /** Rolls back, and returns whether the connection still works. */
  boolean rollBack() {
    try {
      connection.rollback();
      return connection.isValid(VALIDATION_SECONDS_MAX);
    } catch (SQLException e) {
      return false;
    }
  }

  /**
   * Refuses all further calls, and has another thread break the connection, since JDBC calls ignore
   * interrupts. This method never blocks.
   */
  synchronized void abort() {
    if (!released && !fence.isShut()) {
      fence.shut();
      breaking = true;
      Watchdog.start(this::breakConnection);
    }
  }

  /** Throws no SQLException, because the outcome of the transaction is already decided. */
  @Override
  public void close() {
    try {
      if (!ended) {
        connection.rollback();
      }
      // Not after a failed rollback: turning auto-commit on commits.
      connection.setAutoCommit(autoCommit);
    } catch (SQLException e) {
      abort();
    } finally {
      release();
    }
  }

  private void limit(Duration time) {
    if (deadline != null) {
      deadline.cancel(false);
    }
    deadline =
        Watchdog.after(
            time,
            () -> {
              onStuck.run();
              abort();
            });
  }

  private void breakConnection() {
    try {
      fence.awaitCalls(CALL_WAIT_MAX);
      if (!MariaDbSockets.abort(borrowed)) {
        borrowed.abort(Runnable::run);
      }
    } catch (SQLException e) {
      LOG.log(Level.WARNING, "cannot abort a connection: SQLSTATE {0}", e.getSQLState());
    } finally {
      boolean isLast;
      synchronized (this) {
        breaking = false;
        isLast = released;
      }
      if (isLast) {
        giveBack();
      }
    }
  }

  private void release() {
    deadline.cancel(false);
    boolean isLast;
    synchronized (this) {
      released = true;
      isLast = !breaking;
    }
    if (isLast) {
      giveBack();
    }
  }

  /** Returns the connection to its pool, once both the transaction and any abort have ended. */
  private void giveBack() {
    try (borrowed) {
      if (fence.isShut()) {
        // The rollback undoes the work if the abort failed, and otherwise tells the pool that the
        // connection is broken.
        borrowed.rollback();
      }
    } catch (SQLException e) {
      LOG.log(Level.DEBUG, "cannot close a connection: SQLSTATE {0}", e.getSQLState());
    }
  }

  @SuppressWarnings("ReferenceEquality") // A proxy equals only itself.
  private Object invoke(Object proxy, Method method, Object[] arguments) throws Throwable {
    String name = method.getName();
    if (name.equals("equals")) {
      return proxy == arguments[0];
    }
    if (name.equals("close")) {
      return null;
    }
    if (name.equals("abort")) {
      abort();
      return null;
    }
    if (name.equals("commit")
        || (name.equals("rollback") && arguments == null)
        || (name.equals("setAutoCommit") && (Boolean) arguments[0])) {
      throw new SQLException(
          "a handler must not call " + name + "; return to commit, or throw to roll back", "2D000");
    }
    try {
      return method.invoke(connection, arguments);
    } catch (InvocationTargetException e) {
      throw e.getCause();
    }
  }
}
