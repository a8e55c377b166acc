package io.ordo.admin;

import java.time.Duration;

/**
 * What a failed message does to the messages behind it.
 *
 * @param action the kind of policy
 * @param holdTime the time of {@code HOLD} and {@code HOLD_THEN_HALT}; otherwise zero
 */
public record FailurePolicy(Action action, Duration holdTime) {
  /** A skip marker takes its place immediately. */
  public static FailurePolicy skip() {
    return new FailurePolicy(Action.SKIP, Duration.ZERO);
  }

  /** They wait for an operator for at most {@code time}, and then it is skipped. */
  public static FailurePolicy hold(Duration time) {
    return new FailurePolicy(Action.HOLD, time);
  }

  /** They wait for an operator, who is expected within {@code time}. */
  public static FailurePolicy holdThenHalt(Duration time) {
    return new FailurePolicy(Action.HOLD_THEN_HALT, time);
  }

  /** They wait for an operator. */
  public static FailurePolicy halt() {
    return new FailurePolicy(Action.HALT, Duration.ZERO);
  }

  /** For destinations only: later messages with the same key wait for an operator. */
  public static FailurePolicy holdKey() {
    return new FailurePolicy(Action.HOLD_KEY, Duration.ZERO);
  }

  /** The kinds of policy. */
  public enum Action {
    /** See {@link FailurePolicy#skip}. */
    SKIP,
    /** See {@link FailurePolicy#hold}. */
    HOLD,
    /** See {@link FailurePolicy#holdThenHalt}. */
    HOLD_THEN_HALT,
    /** See {@link FailurePolicy#halt}. */
    HALT,
    /** See {@link FailurePolicy#holdKey}. */
    HOLD_KEY,
    /** A value that this client does not know, from a newer server. */
    UNKNOWN
  }
}
