package io.ordo;

import java.util.ArrayDeque;
import java.util.Collection;
import java.util.Deque;
import ordo.v1.DeliveryOuterClass;
import ordo.v1.DeliveryOuterClass.DeliverRequest;
import ordo.v1.DeliveryOuterClass.Deliveries;

/**
 * One subscription's deliveries and answers, without I/O, clocks or locks. A delivery stays in the
 * queue until it is answered, so one that is aborted is simply the next one again.
 */
final class SubscriptionState {
  /** An epoch that the cluster granted, and the checkpoint after which its deliveries start. */
  record Epoch(long number, Position checkpoint, boolean expectsPosition) {}

  private final boolean passesSkipMarkers;
  private final Deque<DeliveryOuterClass.Delivery> queue = new ArrayDeque<>(0);

  /** Null unless the current stream has the grant. */
  private Epoch epoch;

  /** The history of {@link #handled}, or null before the first grant. */
  private Position history;

  /** The last sequence that the receiver has. It outlives streams and epochs. */
  private long handled;

  /**
   * The position from before a restore, until a delivery is handled after it. The restore may be
   * repeated, and only this says what the receiver has then.
   */
  private Position earlier;

  private long received;
  private long acked;

  /** The last epoch with an answer other than an acknowledgment. Nothing more counts under it. */
  private Epoch voided;

  private DeliveryOuterClass.Answer unsentAnswer;

  SubscriptionState(boolean passesSkipMarkers) {
    this.passesSkipMarkers = passesSkipMarkers;
  }

  Epoch epoch() {
    return epoch;
  }

  Collection<DeliveryOuterClass.Delivery> queue() {
    return queue;
  }

  boolean isHidden(DeliveryOuterClass.Delivery delivery) {
    return delivery.hasSkip() && !passesSkipMarkers;
  }

  /** Returns the last delivery handled, or null. */
  Position handled() {
    return history == null ? null : history.at(handled);
  }

  /** Returns the position to present, or null. */
  Position position() {
    return earlier != null ? earlier : handled();
  }

  void forgetHandled() {
    history = null;
    earlier = null;
  }

  /**
   * Starts an epoch, and returns true if it continues the interface and incarnation of the previous
   * one.
   */
  boolean granted(Epoch next, Position presented) {
    boolean continues = history != null && history.sameHistory(next.checkpoint);
    if (!continues) {
      boolean isRestored =
          presented != null
              && presented.interfaceId().equals(next.checkpoint.interfaceId())
              && !presented.sameHistory(next.checkpoint);
      earlier = isRestored ? presented : null;
    }
    dropEpoch();
    epoch = next;
    history = next.checkpoint;
    received = history.sequence();
    acked = received;
    handled = Math.max(continues ? handled : 0, received);
    return continues;
  }

  void dropEpoch() {
    epoch = null;
    unsentAnswer = null;
    queue.clear();
  }

  void received(Deliveries deliveries) {
    if (epoch == null || epoch.number != deliveries.getEpoch() || epoch.equals(voided)) {
      return;
    }
    for (DeliveryOuterClass.Delivery delivery : deliveries.getDeliveriesList()) {
      if (delivery.getSequence() > received) {
        received = delivery.getSequence();
        queue.add(delivery);
      }
    }
    dropHandled();
  }

  /**
   * Records that the receiver has a delivery. One of an earlier epoch is acknowledged when it comes
   * again.
   */
  void ack(Epoch of, long sequence) {
    // What follows a failed message comes again, and acknowledging it would pass over that message.
    if (history != null && history.sameHistory(of.checkpoint) && !of.equals(voided)) {
      handled = Math.max(handled, sequence);
      earlier = null;
      dropHandled();
    }
  }

  /**
   * Records another answer. Under an epoch that is over it is dropped, and the delivery comes
   * again.
   */
  void fail(Epoch of, long sequence, Answer answer) {
    if (of.equals(epoch) && !of.equals(voided)) {
      queue.clear();
      replaceAnswer(sequence, answer);
    }
    voided = of;
  }

  /** Checks that a delivery may get an answer other than an acknowledgment. */
  void requireFirst(Epoch of, long sequence) {
    if (of.equals(epoch)
        && !of.equals(voided)
        && (queue.isEmpty() || queue.getFirst().getSequence() != sequence)) {
      throw new IllegalStateException(
          "sequence "
              + sequence
              + " can only be acknowledged, because it is not the first unacknowledged delivery");
    }
  }

  void replaceAnswer(long sequence, Answer answer) {
    unsentAnswer = answer.wire.toBuilder().setSequence(sequence).build();
  }

  boolean hasAnswers() {
    return epoch != null && (unsentAnswer != null || ackable() > acked);
  }

  /** Adds the answers to a frame: the acknowledgment first, then the other one. */
  void takeAnswers(int subscription, DeliverRequest.Builder frame) {
    if (epoch == null) {
      return;
    }
    if (ackable() > acked) {
      acked = ackable();
      frame.addAnswers(
          Answer.ack().wire.toBuilder()
              .setSubscription(subscription)
              .setEpoch(epoch.number)
              .setSequence(acked));
    }
    if (unsentAnswer != null) {
      frame.addAnswers(
          unsentAnswer.toBuilder().setSubscription(subscription).setEpoch(epoch.number));
      unsentAnswer = null;
    }
  }

  private long ackable() {
    return Math.min(handled, received);
  }

  private void dropHandled() {
    while (!queue.isEmpty()
        && (queue.getFirst().getSequence() <= handled || isHidden(queue.getFirst()))) {
      handled = Math.max(handled, queue.removeFirst().getSequence());
    }
  }
}
