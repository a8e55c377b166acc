package io.ordo.jdbc;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.concurrent.Executor;

/**
 * Breaks connections of MariaDB's driver without involving its pool. On a pooled connection, {@link
 * Connection#abort} resets the session, while a statement may be running, and lends it again.
 */
final class MariaDbSockets {
  private MariaDbSockets() {}

  /** Aborts as the driver does without a pool. Returns false for a connection of another driver. */
  static boolean abort(Connection connection) throws SQLException {
    try {
      Class<?> type =
          Class.forName(
              "org.mariadb.jdbc.Connection", false, connection.getClass().getClassLoader());
      if (!wraps(connection, type)) {
        return false;
      }
      Method getClient = type.getMethod("getClient");
      Executor direct = Runnable::run;
      getClient
          .getReturnType()
          .getMethod("abort", Executor.class)
          .invoke(getClient.invoke(connection.unwrap(type)), direct);
      return true;
    } catch (InvocationTargetException e) {
      throw e.getCause() instanceof SQLException sql ? sql : new SQLException(e.getCause());
    } catch (ReflectiveOperationException e) {
      return false;
    }
  }

  private static boolean wraps(Connection connection, Class<?> type) {
    try {
      return connection.isWrapperFor(type);
    } catch (SQLException e) {
      return false;
    }
  }
}
