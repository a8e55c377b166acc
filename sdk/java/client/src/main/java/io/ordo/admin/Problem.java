package io.ordo.admin;

import java.time.Instant;
import java.util.List;
import java.util.Optional;

/**
 * One cause that needs attention, with the interfaces that it affects.
 *
 * @param id stays the same for as long as the cause does
 * @param kind the kind of cause
 * @param severity determined by the kind
 * @param stage the stage concerned, or empty
 * @param destination the destination concerned, or empty
 * @param reason as a worker or consumer gave it for one of the interfaces
 * @param interfaces the number of affected interfaces
 * @param examples the names of the first five
 * @param waiting the number of messages that wait because of it
 * @param count the number of dead letters, held keys or expired orders; 0 for other kinds
 * @param since when it began, if that is known
 */
public record Problem(
    String id,
    Kind kind,
    Severity severity,
    String stage,
    String destination,
    String reason,
    long interfaces,
    List<String> examples,
    long waiting,
    long count,
    Optional<Instant> since) {
  /** Copies the lists. */
  public Problem {
    examples = List.copyOf(examples);
  }

  /** How bad a problem is. */
  public enum Severity {
    /** A state that an operator chose, and may have forgotten. */
    NOTICE,
    /** Some messages need attention, or the delay may end by itself. */
    WARNING,
    /** Messages are blocked or refused. */
    CRITICAL,
    /** A value that this client does not know, from a newer server. */
    UNKNOWN
  }

  /** The kinds of problem. */
  public enum Kind {
    /** The interface is quarantined. */
    QUARANTINED,
    /** A consumer cannot reach its receiver. */
    DESTINATION_UNREACHABLE,
    /** A receiver asks for the next message to be retried. */
    DESTINATION_RETRYING,
    /** A destination waits for an operator. */
    DESTINATION_HELD,
    /** A receiver has messages that a restore has lost. */
    RECEIVER_AHEAD,
    /** Messages wait for a destination that has no consumer. */
    NO_CONSUMER,
    /** A stage's workers found something unavailable. */
    STAGE_SUSPENDED,
    /** The head waits in a stage that has no worker. */
    NO_WORKERS,
    /** The head failed in a stage and waits for an operator. */
    HEAD_HELD,
    /** The head has been in one stage for 5 minutes or more. */
    HEAD_STUCK,
    /** Keys are held. */
    KEYS_HELD,
    /** Orders were left open for too long. */
    ORDERS_EXPIRED,
    /** There are dead letters. */
    DEAD_LETTERS,
    /** There is no capacity for more dead letters or parked messages. */
    DEAD_LETTER_CAP,
    /** Too many messages are unreleased. */
    WINDOW_FULL,
    /** Too many released messages are unacknowledged. */
    BACKLOG_FULL,
    /** The silence alarm is raised. */
    SILENT,
    /** The interface is held since a restore. */
    RESTORE_HOLD,
    /** The interface is paused while messages wait in its stages. */
    PAUSED,
    /** A consumer has not answered a delivery for 5 minutes or more. */
    DELIVERY_STUCK,
    /** The interface is paused, draining or short of capacity, and refuses a sender. */
    SENDER_REFUSED,
    /** An operator has stopped the deliveries to a destination. */
    OPERATOR_HOLD,
    /** A receiver rejected messages after they had counted as delivered. */
    REJECTED_LATE,
    /** A route of a JMS bridge does not run: its lock has had no holder for 15 s. */
    BRIDGE_DOWN,
    /** Messages wait for a shadow destination that has no consumer. */
    SHADOW_UNREAD,
    /** A receiver sent rejections that match no message. */
    REJECTION_UNMATCHED,
    /** A receiver has committed messages whose application replies are overdue. */
    REPLY_OVERDUE,
    /** One message keeps suspending a stage, while others pass. */
    MESSAGE_SUSPENDS_STAGE,
    /** A receiver has lost messages that it had acknowledged. */
    RECEIVER_BEHIND,
    /** A repair has not appended all its copies. */
    REPAIR_UNFINISHED,
    /** The copies of a repair have not been compared with its preview yet. */
    REPAIR_UNCHECKED,
    /** The result of a repair differs from its preview. */
    REPAIR_DIFFERS,
    /** A stage or a receiver fails for many messages. */
    DEPENDENCY_FAILING,
    /** Messages failed during an outage that is over, and are not resolved. */
    FAILED_IN_OUTAGE,
    /** One message keeps suspending its destination while others pass. */
    MESSAGE_SUSPENDS_DESTINATION,
    /** The owners of two prefixes that cover a destination name different receivers. */
    RECEIVERS_DIFFER,
    /** Messages are late because a stage or a receiver is slow, or is catching up. */
    MESSAGES_LATE,
    /** Messages wait for a circuit breaker that one interface has opened, while others pass. */
    FAILURE_BURST,
    /** Messages were finally rejected while a stage or receiver failed many. */
    MANY_REJECTIONS,
    /**
     * A stage or receiver has several messages, and has answered none for far longer than usual.
     */
    DEPENDENCY_HANGS,
    /** Messages keep failing, and wait because nothing shows that their stage or receiver works. */
    MESSAGE_KEEPS_FAILING,
    /** As {@link #MESSAGE_KEEPS_FAILING}, but later messages are blocked behind them. */
    MESSAGE_BLOCKS_OTHERS,
    /** A value that this client does not know, from a newer server. */
    UNKNOWN
  }
}
