package io.ordo;

import java.util.Optional;

/**
 * The state of a producer's, worker's or consumer's connection.
 *
 * @param cause why it has failed, or why the last try to connect did
 */
public record Health(State state, Optional<OrdoException> cause) {
  /** The states of a connection. */
  public enum State {
    /** There is nothing to send or to subscribe to, and no stream. */
    IDLE,
    /** It is looking for the leader, or is a consumer that cannot use its receiver. */
    CONNECTING,
    /** It has a stream to the leader. */
    CONNECTED,
    /** Something was refused permanently. */
    FAILED,
    /** It was closed. */
    CLOSED
  }

  static Health of(State state) {
    return new Health(state, Optional.empty());
  }

  /** Returns true if the state is {@code IDLE} or {@code CONNECTED}. */
  public boolean isHealthy() {
    return state == State.IDLE || state == State.CONNECTED;
  }
}
