package io.ordo;

import static java.util.Objects.requireNonNull;

import java.util.ArrayDeque;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;

/**
 * Deliveries of any number of subscriptions, each subscription's in order. Until the batch is
 * closed, those subscriptions are in no other batch. One thread at a time may answer it.
 */
public final class Batch implements AutoCloseable {
  private final List<Delivery> deliveries;
  private final AbortSignal signal;

  /** The last delivery of each subscription. */
  private final List<Delivery> lasts;

  /** The subscriptions whose later deliveries are void. */
  private final Set<Subscription> voided = new HashSet<>();

  private record Unanswered(long sequence, Observed observed) {}

  /** Empty unless the client has observers. */
  private final Map<Subscription, Queue<Unanswered>> unanswered = new HashMap<>();

  private boolean closed;

  Batch(List<Delivery> deliveries, List<Delivery> lasts, AbortSignal signal, Cluster cluster) {
    this.deliveries = Collections.unmodifiableList(deliveries);
    this.lasts = lasts;
    this.signal = signal;
    if (!cluster.observers.isEmpty()) {
      for (Delivery delivery : deliveries) {
        unanswered
            .computeIfAbsent(delivery.subscription(), _ -> new ArrayDeque<>())
            .add(new Unanswered(delivery.sequence(), Observed.deliver(cluster, delivery)));
      }
    }
  }

  /** Returns the deliveries, which are none if the poll timed out. */
  public List<Delivery> deliveries() {
    return deliveries;
  }

  /** Returns true if all of them may be sent to the receiver now. */
  public boolean mayBegin() {
    return lasts.stream().allMatch(Delivery::mayBegin);
  }

  /**
   * Returns true if the work must stop, because another consumer may soon have one of the grants.
   */
  public boolean isAborted() {
    return lasts.stream().anyMatch(Delivery::isAborted);
  }

  /**
   * Runs a callback on another thread if the batch is aborted before it is closed. No thread is
   * interrupted.
   */
  public void onAbort(Runnable callback) {
    signal.onAbort(callback);
  }

  /** Acknowledges every delivery. */
  public void ackAll() {
    lasts.forEach(this::ack);
  }

  /** Acknowledges this delivery and the earlier ones of its subscription. */
  public void ack(Delivery delivery) {
    answer(delivery, Answer.ack());
  }

  /**
   * Answers a delivery. Any answer but an acknowledgment voids its subscription's later deliveries,
   * which come again.
   *
   * @throws IllegalStateException if it is not an acknowledgment, and earlier deliveries of the
   *     subscription have none
   */
  public void answer(Delivery delivery, Answer answer) {
    if (closed) {
      throw new IllegalStateException("the batch is closed");
    }
    if (delivery.signal != signal) {
      throw new IllegalArgumentException(delivery + " is not in this batch");
    }
    requireNonNull(answer, "answer");
    if (!voided.contains(delivery.subscription())) {
      delivery.subscription().answer(delivery, answer);
      Queue<Unanswered> open = unanswered.get(delivery.subscription());
      while (open != null && !open.isEmpty() && open.element().sequence() <= delivery.sequence()) {
        open.remove().observed().answered(answer, null);
      }
      if (!answer.wire.hasAck()) {
        voided.add(delivery.subscription());
      }
    }
  }

  /** Leaves the unanswered deliveries to the next poll, without counting an attempt. */
  @Override
  public void close() {
    if (!closed) {
      closed = true;
      signal.finish();
      unanswered.values().forEach(open -> open.forEach(it -> it.observed().aborted()));
      lasts.forEach(delivery -> delivery.subscription().release());
    }
  }

  @Override
  public String toString() {
    return "Batch[" + deliveries.size() + " deliveries]";
  }
}
