package io.ordo.jdbc;

import java.lang.System.Logger.Level;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;

/** A connection that is borrowed for one transaction. Closing rolls back unless it committed. */
final class Transaction implements AutoCloseable {
  private static final System.Logger LOG = System.getLogger(JdbcReceiver.class.getName());
  private static final int VALIDATION_SECONDS_MAX = 10;

  private final Connection connection;
  private final boolean autoCommit;
  private boolean ended;
  private volatile boolean returned;

  Transaction(DataSource dataSource) throws SQLException {
    connection = dataSource.getConnection();
    try {
      autoCommit = connection.getAutoCommit();
      connection.setAutoCommit(false);
    } catch (SQLException | RuntimeException e) {
      release();
      throw e;
    }
  }

  Connection connection() {
    return connection;
  }

  /** Returns the connection for a handler, which cannot end the transaction with it. */
  Connection guarded() {
    return (Connection)
        Proxy.newProxyInstance(
            Transaction.class.getClassLoader(), new Class<?>[] {Connection.class}, this::invoke);
  }

  void commit() throws SQLException {
    connection.commit();
    ended = true;
  }

  /** Rolls back, and returns whether the connection still works. */
  boolean rollBack() {
    try {
      connection.rollback();
      ended = true;
      return connection.isValid(VALIDATION_SECONDS_MAX);
    } catch (SQLException e) {
      return false;
    }
  }

  /** Breaks the connection from another thread, since JDBC calls ignore interrupts. */
  synchronized void abort() {
    try {
      if (!returned) {
        connection.abort(Runnable::run);
      }
    } catch (SQLException e) {
      LOG.log(Level.WARNING, "cannot abort a connection: SQLSTATE {0}", e.getSQLState());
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

  private void release() {
    synchronized (this) {
      returned = true;
    }
    try {
      connection.close();
    } catch (SQLException e) {
      LOG.log(Level.DEBUG, "cannot close a connection: SQLSTATE {0}", e.getSQLState());
    }
  }

  private Object invoke(Object proxy, Method method, Object[] arguments) throws Throwable {
    String name = method.getName();
    if (name.equals("equals")) {
      return proxy == arguments[0];
    }
    if (name.equals("close")) {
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
