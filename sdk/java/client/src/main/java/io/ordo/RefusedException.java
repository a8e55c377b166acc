package io.ordo;

import io.grpc.Status;

/** The request was refused and had no effect. */
public final class RefusedException extends OrdoException {
  RefusedException(Refusal refusal) {
    super("refused: ", refusal);
  }

  /** For what the client itself refuses to go on with. */
  RefusedException(String text) {
    super("", Refusal.local(Status.Code.UNAVAILABLE, text));
  }
}
