package io.ordo;

/**
 * A payload cannot be converted to or from text without changing it. The message has none of the
 * payload, so it becomes the reason of the failed attempt if a handler throws this.
 */
public final class PayloadTextException extends IllegalArgumentException {
  private static final long serialVersionUID = 1;

  PayloadTextException(String message) {
    super(message);
  }
}
