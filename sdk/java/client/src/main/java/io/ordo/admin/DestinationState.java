package io.ordo.admin;

import java.time.Duration;
import java.util.List;
import java.util.Optional;

/**
 * The state of one destination of an interface. Its head is checkpoint + 1.
 *
 * @param name the name
 * @param checkpoint the last acknowledged sequence
 * @param epoch the fencing token of the current grant
 * @param holder the name of the consumer that has the grant; empty if there is none
 * @param suspendedFor the time until the head is sent again; zero unless it is suspended
 * @param held whether nothing is sent until an operator decides
 * @param receiverAhead whether it is held because the receiver has messages that a restore lost
 * @param reason why it is suspended, retried or held, as its consumer gave it
 * @param attempts failed tries of the head
 * @param repeats how often the head may have reached the receiver and was sent again
 * @param losses consumers that disappeared while the head may have been in flight
 * @param delivered the number of messages delivered through the checkpoint
 * @param skipped the number of skip markers through the checkpoint
 * @param inFlight the number of unacknowledged deliveries
 * @param heldKeys the number of keys that are held for this destination
 * @param operatorHold the oldest of {@code operatorHolds}
 * @param operatorHolds one hold for each reason, oldest first; nothing is sent until all have
 *     ended; they are independent of {@code held}
 */
public record DestinationState(
    String name,
    long checkpoint,
    long epoch,
    String holder,
    Duration suspendedFor,
    boolean held,
    boolean receiverAhead,
    String reason,
    int attempts,
    int repeats,
    int losses,
    long delivered,
    long skipped,
    long inFlight,
    long heldKeys,
    Optional<OperatorHold> operatorHold,
    List<OperatorHold> operatorHolds) {
  /** Copies the list. */
  public DestinationState {
    operatorHolds = List.copyOf(operatorHolds);
  }
}
