package io.ordo;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingDeque;
import java.util.concurrent.LinkedBlockingDeque;
import java.util.concurrent.TimeUnit;

/**
 * Runs the user's code for a consumer. Each kind has its own threads, so slow handlers delay
 * neither aborts nor reconnects.
 */
final class Dispatcher {
  private static final long BATCH_BYTES_MAX = 16 << 20;
  private static final long BACK_OFF_SECONDS_MAX = 60;

  final Pool aborts;
  final Pool callbacks;
  private final Pool handlers;
  private final boolean sendExceptionText;
  private final BlockingDeque<Subscription> pollable = new LinkedBlockingDeque<>();
  private final Log failures = new Log();

  Dispatcher(int concurrency, boolean sendExceptionText) {
    this.sendExceptionText = sendExceptionText;
    handlers = new Pool("ordo-consumer", concurrency);
    callbacks = new Pool("ordo-consumer-callback", Math.max(concurrency, 8));
    aborts = new Pool("ordo-consumer-abort", Math.max(concurrency, 64));
  }

  /** Queues a subscription that has a delivery to start. It is queued at most once. */
  void schedule(Subscription subscription) {
    if (subscription.handler == null) {
      pollable.addLast(subscription);
    } else {
      handlers.execute(() -> handleNext(subscription));
    }
  }

  /** Gives the first place in the next batch to a subscription whose message did not fit. */
  void scheduleFirst(Subscription subscription) {
    pollable.addFirst(subscription);
  }

  Batch poll(int count, long timeoutNanos) throws InterruptedException {
    List<Delivery> deliveries = new ArrayList<>();
    List<Delivery> lasts = new ArrayList<>();
    AbortSignal signal = new AbortSignal(aborts);
    long bytesLeft = BATCH_BYTES_MAX;
    Subscription next = pollable.poll(timeoutNanos, TimeUnit.NANOSECONDS);
    while (next != null) {
      int before = deliveries.size();
      bytesLeft -= next.claim(deliveries, count - before, bytesLeft, signal);
      if (deliveries.size() > before) {
        lasts.add(deliveries.get(deliveries.size() - 1));
      }
      next = deliveries.size() < count && bytesLeft > 0 ? pollable.poll() : null;
    }
    return new Batch(deliveries, lasts, signal);
  }

  boolean ownsCurrentThread() {
    return handlers.ownsCurrentThread() || aborts.ownsCurrentThread();
  }

  void shutdown() {
    handlers.shutdown();
    callbacks.shutdown();
    aborts.shutdown();
  }

  private void handleNext(Subscription subscription) {
    List<Delivery> claimed = new ArrayList<>(1);
    AbortSignal signal = new AbortSignal(aborts);
    subscription.claim(claimed, 1, Long.MAX_VALUE, signal);
    if (claimed.isEmpty()) {
      return;
    }
    try {
      Delivery delivery = claimed.get(0);
      Answer answer = signal.enter() ? call(subscription.handler, delivery) : null;
      signal.leave();
      // An aborted handler may have returned without doing its work, so its answer does not count.
      if (signal.finish() && answer != null) {
        subscription.answer(delivery, answer);
      }
    } finally {
      subscription.release();
    }
  }

  /** Returns null if the handler failed because it was aborted. */
  private Answer call(DeliveryHandler handler, Delivery delivery) {
    String reason = "the handler returned null instead of an Answer";
    try {
      Answer answer = handler.handle(delivery);
      if (answer != null) {
        return answer;
      }
      failures.warn(delivery + ": " + reason);
    } catch (Throwable e) {
      if (delivery.isAborted()) {
        return null;
      }
      reason = failures.handlerFailed(delivery.toString(), e, sendExceptionText);
    }
    return Answer.retry(
        Duration.ofSeconds(Math.min(1L << Math.min(delivery.attempts(), 6), BACK_OFF_SECONDS_MAX)),
        reason);
  }
}
