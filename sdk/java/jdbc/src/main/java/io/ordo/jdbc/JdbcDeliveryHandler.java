package io.ordo.jdbc;

import io.ordo.Answer;
import io.ordo.Delivery;
import java.sql.Connection;

/** A {@link JdbcHandler} that chooses the answer. */
@FunctionalInterface
public interface JdbcDeliveryHandler {
  /**
   * Makes the delivery's changes on {@code connection}. {@link Answer#ack} commits them with the
   * position. Any other answer, or an exception, rolls them back.
   */
  Answer handle(Connection connection, Delivery delivery) throws Exception;
}
