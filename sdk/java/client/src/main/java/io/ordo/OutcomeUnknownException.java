package io.ordo;

/**
 * The request may or may not have been executed. Send a message again under the same id; after an
 * administrative change, read the state first.
 */
public final class OutcomeUnknownException extends OrdoException {
  OutcomeUnknownException(Refusal refusal) {
    super("outcome unknown: ", refusal);
  }
}
