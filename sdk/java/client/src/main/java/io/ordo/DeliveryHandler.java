package io.ordo;

/** Like {@link MessageHandler}, but chooses its answer. */
@FunctionalInterface
public interface DeliveryHandler {
  /** Returns the answer. An exception or null counts as a failed attempt. */
  Answer handle(Delivery delivery) throws Exception;
}
