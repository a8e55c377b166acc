package io.ordo;

/** The request was refused and had no effect. */
public final class RefusedException extends OrdoException {
  RefusedException(Refusal refusal) {
    super("refused: ", refusal);
  }
}
