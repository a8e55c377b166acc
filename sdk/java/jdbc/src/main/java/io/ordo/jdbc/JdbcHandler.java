package io.ordo.jdbc;

import io.ordo.Delivery;
import java.sql.Connection;

/** Applies one delivery to the database. */
@FunctionalInterface
public interface JdbcHandler {
  /**
   * Makes the delivery's changes on {@code connection}. Returning commits them with the position,
   * and an exception rolls them back. The handler may use savepoints, but cannot end the
   * transaction.
   *
   * <p>A caught error that has rolled the transaction back counts no attempt, but in PostgreSQL any
   * error that is caught without a savepoint does. MariaDB's own pool closes the connection after
   * some errors in the data, so that a rollback to a savepoint then looks like an outage.
   *
   * <p>Once the time limit has passed or the delivery is aborted, calls on the connection throw
   * SQLSTATE 08003. A call in progress gets one second before the connection is aborted, and only
   * that abort stops an object from {@code unwrap}.
   */
  void handle(Connection connection, Delivery delivery) throws Exception;
}
