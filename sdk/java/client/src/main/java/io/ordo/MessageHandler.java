package io.ordo;

/**
 * Passes deliveries to a receiver. It may block, and is called for different subscriptions at once.
 */
@FunctionalInterface
public interface MessageHandler {
  /** Acknowledges the delivery by returning. An exception counts as a failed attempt. */
  void handle(Delivery delivery) throws Exception;
}
