package io.ordo;

import java.time.Instant;
import java.util.Optional;
import java.util.UUID;

/**
 * Something that happened to a message.
 *
 * @param cursor the place from which a new watch continues after this event
 * @param kind what happened
 * @param interfaceName the interface
 * @param destination the destination; empty if the event concerns all of them
 * @param sequence the sequence
 * @param origin the first sequence of the message, shared by its redrives and resends
 * @param messageId the id under which its producer sent it
 * @param reason why the destination did not get it
 * @param mayCome whether a dead letter or a redrive could still deliver the message
 * @param time when it happened
 */
public record WatchEvent(
    String cursor,
    Kind kind,
    String interfaceName,
    String destination,
    long sequence,
    long origin,
    UUID messageId,
    Optional<SkipReason> reason,
    boolean mayCome,
    Instant time) {
  /** The kinds of event. */
  public enum Kind {
    /** The destination acknowledged it. */
    DELIVERED,
    /** The destination passed it without receiving it. */
    SKIPPED,
    /** An operator canceled it. */
    CANCELLED,
    /** It failed in a stage. A later event has its outcome. */
    FAILED,
    /** It waits for an operator, and so do the messages behind it. */
    HELD,
    /** An operator discarded its dead letter. */
    DISCARDED,
    /** A value that this client does not know, from a newer server. */
    UNKNOWN
  }
}
