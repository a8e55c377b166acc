package io.ordo;

import java.lang.System.Logger.Level;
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
  final Pool queries = new Pool("ordo-consumer-query", 4);
  final OutageRule outageRule;
  private final Pool handlers;
  private final boolean sendExceptionText;
  private final Cluster cluster;
  private final BlockingDeque<Subscription> pollable = new LinkedBlockingDeque<>();
  private final Log failures = new Log();

  Dispatcher(Consumer.Builder settings, Cluster cluster) {
    int concurrency = settings.concurrency;
    outageRule = settings.outageRule;
    this.cluster = cluster;
    sendExceptionText = settings.sendExceptionText;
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
    return new Batch(deliveries, lasts, signal, cluster);
  }

  boolean ownsCurrentThread() {
    return handlers.ownsCurrentThread() || aborts.ownsCurrentThread();
  }

  void shutdown() {
    handlers.shutdown();
    callbacks.shutdown();
    queries.shutdown();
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
      if (!signal.enter()) {
        return;
      }
      Observed observed = Observed.deliver(cluster, delivery);
      // Without an attempt, the same message would end every consumer that is started.
      signal.onExit(() -> {
        finish(delivery, observed, retry(delivery, AbortSignal.EXITED), null);
        subscription.release();
      });
      Runnable exit = observed.enter();
      Answer answer = null;
      Throwable thrown = null;
      try {
        answer = subscription.handler.handle(delivery);
      } catch (Throwable e) {
        thrown = e;
      }
      if (answer == null) {
        answer = failed(delivery, thrown);
      }
      signal.leave();
      exit.run();
      finish(delivery, observed, answer, thrown);
    } finally {
      subscription.release();
    }
  }

  private static void finish(
      Delivery delivery, Observed observed, Answer answer, Throwable thrown) {
    // An aborted handler may have returned without doing its work, so its answer does not count.
    if (delivery.signal.finish() && answer != null) {
      observed.answered(answer, thrown);
      delivery.subscription().answer(delivery, answer);
    } else {
      observed.aborted();
    }
  }

  /** Answers for a handler that threw or returned null. Returns null if an abort made it throw. */
  private Answer failed(Delivery delivery, Throwable thrown) {
    String reason = "the handler returned null instead of an Answer";
    if (thrown == null) {
      failures.warn(delivery + ": " + reason);
    } else if (delivery.isAborted()) {
      return null;
    } else {
      reason = failures.handlerFailed(delivery.toString(), thrown, sendExceptionText);
      if (isOutage(thrown)) {
        Duration usual = backOff(delivery.subscription().outages());
        Duration pause = delivery.outagePause(backOff(0), usual);
        return Outages.mayHaveSent(thrown)
            ? Answer.unavailableSent(pause, reason)
            : Answer.unavailable(pause, reason);
      }
    }
    return retry(delivery, reason);
  }

  private static Answer retry(Delivery delivery, String reason) {
    return Answer.retry(backOff(delivery.attempts()), reason);
  }

  private static Duration backOff(int failures) {
    return Duration.ofSeconds(Math.min(1L << Math.min(failures, 6), BACK_OFF_SECONDS_MAX));
  }

  /** A rule that fails has not shown that the message is at fault. */
  private boolean isOutage(Throwable thrown) {
    try {
      return outageRule.isOutage(thrown);
    } catch (RuntimeException e) {
      Log.LOGGER.log(Level.WARNING, "the outage rule threw " + Log.withoutText(e));
      return true;
    }
  }
}
