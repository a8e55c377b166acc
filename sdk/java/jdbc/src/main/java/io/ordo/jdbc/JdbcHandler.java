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
   */
  void handle(Connection connection, Delivery delivery) throws Exception;
}
