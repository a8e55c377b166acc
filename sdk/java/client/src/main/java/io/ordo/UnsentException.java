package io.ordo;

/** The request reached no node that could serve it, and had no effect. */
public final class UnsentException extends OrdoException {
  UnsentException(Refusal refusal) {
    super("not sent: ", refusal);
  }
}
