package io.ordo.admin;

import java.time.Instant;
import java.util.Optional;

/**
 * One step in a message's history.
 *
 * @param kind what happened; {@code UNKNOWN} also replaces the middle of a very long history
 * @param time when, if that is known
 * @param place the stage or destination, or empty
 * @param reason as a worker, consumer or operator gave it
 */
public record MessageEvent(Kind kind, Optional<Instant> time, String place, String reason) {
  /** The kinds of event. */
  public enum Kind {
    /** It got its sequence. */
    ACCEPTED,
    /** A stage completed it. */
    COMPLETED,
    /** A stage asked for a retry. */
    RETRIED,
    /** A stage rejected it. */
    REJECTED,
    /** A stage filtered it. */
    FILTERED,
    /** Its worker disappeared. */
    LOST,
    /** Its dead letter was redriven. */
    REDRIVEN,
    /** A receiver asked for a retry. */
    DELIVERY_RETRIED,
    /** A receiver rejected it. */
    DELIVERY_REJECTED,
    /** A destination acknowledged it. */
    DELIVERED,
    /** A destination passed it without receiving it. */
    SKIPPED,
    /** Its dead letter was discarded. */
    DISCARDED,
    /** A receiver replied after the delivery was settled. */
    NOTED,
    /** It was acknowledged, and may have reached the receiver more than once. */
    DELIVERY_REPEATED,
    /** A correction arrived under its id. */
    CORRECTED,
    /** A stage deferred it for the first time. */
    DEFERRED,
    /** Its worker found something unavailable. */
    UNAVAILABLE,
    /** Its lease expired. */
    TIMED_OUT,
    /** An operator edited it. */
    EDITED,
    /** It was skipped after a hold. */
    GIVEN_UP,
    /** An operator canceled it. */
    CANCELLED,
    /** It was set aside because its key is held. */
    PARKED,
    /** It was sent again under a new sequence. */
    RESENT,
    /** A receiver refused it, and the destination was held. */
    DELIVERY_HELD,
    /** It was deferred until its stage's deadline. */
    EXPIRED,
    /** An attempt to deliver it failed without an answer of the receiver. */
    DELIVERY_UNAVAILABLE,
    /** The receiver rejected it after it had counted as delivered. */
    REJECTED_LATE,
    /** An operator has dealt with that rejection. */
    DISMISSED,
    /** Its original went through the stages again. */
    REPROCESSED,
    /** The rejection before this event is final, and left no dead letter. */
    REJECTION_FINAL,
    /** A value that this client does not know, from a newer server. */
    UNKNOWN
  }
}
