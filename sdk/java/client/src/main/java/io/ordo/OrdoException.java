package io.ordo;

import java.time.Duration;
import java.util.Optional;
import java.util.OptionalLong;

/**
 * A request that did not succeed. The subclass says whether the cluster may have executed it. The
 * message never contains payloads, keys, header values or secrets.
 */
public abstract sealed class OrdoException extends RuntimeException
    permits RefusedException, UnsentException, OutcomeUnknownException {
  final Refusal refusal;

  OrdoException(String prefix, Refusal refusal) {
    super(prefix + refusal.getMessage());
    this.refusal = refusal;
  }

  /**
   * Returns the cluster's reason, or {@link Reason#UNSPECIFIED} for a connection error or a
   * timeout.
   */
  public Reason reason() {
    return refusal.reason;
  }

  /** Returns true if the same request may succeed later. */
  public boolean isTransient() {
    return refusal.isTransient();
  }

  /** Returns true if the token, a certificate or a missing role is the cause. */
  public boolean isAboutCredentials() {
    return refusal.isAboutCredentials();
  }

  /** Returns the pause that the cluster suggests before a retry. */
  public Optional<Duration> retryAfter() {
    return refusal.retryAfterMillis > 0
        ? Optional.of(Duration.ofMillis(refusal.retryAfterMillis))
        : Optional.empty();
  }

  /** Returns the number that the cluster expects next, after {@link Reason#PRODUCER_GAP}. */
  public OptionalLong expectedProducerSequence() {
    return unlessZero(refusal.expectedProducerSequence);
  }

  /**
   * Returns the sequence of the message with the same id, after {@link Reason#CONFLICTING_PAYLOAD}.
   */
  public OptionalLong conflictingSequence() {
    return unlessZero(refusal.conflictingSequence);
  }

  private static OptionalLong unlessZero(long value) {
    return value == 0 ? OptionalLong.empty() : OptionalLong.of(value);
  }
}
