package io.ordo.admin;

import java.time.Instant;
import java.util.OptionalLong;
import java.util.UUID;

/**
 * A failed message that is kept for an operator.
 *
 * @param interfaceName the interface
 * @param sequence the sequence
 * @param messageId the id
 * @param origin the first sequence of the message, shared by its redrives and resends
 * @param stage the stage in which it failed; empty if a destination refused it
 * @param destination the destination that refused it; empty if it failed in a stage
 * @param cause why it failed
 * @param reason as the worker or consumer gave it
 * @param attempts its failed tries
 * @param losses its losses
 * @param failedAt when it failed
 * @param payloadBytes the size of the payload
 * @param redrivenAs the sequence of its redrive, while that is in progress
 * @param parked whether it waits for a decision about its key
 */
public record DeadLetter(
    String interfaceName,
    long sequence,
    UUID messageId,
    long origin,
    String stage,
    String destination,
    Cause cause,
    String reason,
    int attempts,
    int losses,
    Instant failedAt,
    long payloadBytes,
    OptionalLong redrivenAs,
    boolean parked) {
  /** Why a message became a dead letter. */
  public enum Cause {
    /** A stage rejected it. */
    REJECTED,
    /** It used up a stage's attempts. */
    ATTEMPTS,
    /** It used up a stage's losses. */
    LOSSES,
    /** A receiver rejected it. */
    DELIVERY_REJECTED,
    /** It used up a destination's attempts. */
    DELIVERY_ATTEMPTS,
    /** It was deferred until its stage's deadline. */
    DEADLINE,
    /** It did not fail, but is parked because its key is held. */
    HELD_KEY,
    /** It used up a destination's losses. */
    DELIVERY_LOSSES,
    /** A value that this client does not know, from a newer server. */
    UNKNOWN
  }
}
