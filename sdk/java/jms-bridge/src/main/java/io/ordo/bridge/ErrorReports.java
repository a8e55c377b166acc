package io.ordo.bridge;

import io.ordo.Answer;
import io.ordo.Batch;
import io.ordo.Consumer;
import io.ordo.Delivery;
import io.ordo.Message;
import io.ordo.OrdoClient;
import io.ordo.OrdoException;
import io.ordo.Producer;
import io.ordo.Reason;
import io.ordo.admin.DestinationConfig;
import io.ordo.admin.FailurePolicy;
import io.ordo.admin.InterfaceConfig;
import io.ordo.admin.InterfaceInfo;
import io.ordo.bridge.Config.Receive;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Pattern;

/**
 * Shows in the cluster's status that a route has used its error queue. It sends an empty message, a
 * report, to the route's lock and rejects it there, which leaves a dead letter. It has a thread of
 * its own, so the route never waits for it.
 */
final class ErrorReports {
  /** The reason in a report's dead letter. */
  static final String REASON = "route %s moved messages to the error queue %s: %s";

  private static final String HEADER = "ErrorQueueReport";
  private static final Pattern REPORT = Pattern.compile("[A-Z_]{1,64} \\(\\d{1,19}\\)");
  private static final int DEAD_LETTERS_MAX = 100;
  private static final Duration POLL = Duration.ofSeconds(1);
  private static final Duration PAUSE = Duration.ofMinutes(1);

  /** Frequent denials would raise an alert of their own. */
  private static final Duration DENIED_PAUSE = Duration.ofHours(1);

  private final Receive route;
  private final OrdoClient client;

  /** The messages that no report has counted yet, by their error code. */
  private final Map<String, Long> unreported = new ConcurrentHashMap<>();

  private volatile long dueNanos = System.nanoTime();

  ErrorReports(Receive route, OrdoClient client) {
    this.route = route;
    this.client = client;
  }

  /** Counts messages whose move to the error queue is committed. */
  void add(String code, long messages) {
    unreported.merge(code, messages, Long::sum);
  }

  /** Reports until the lock's consumer is closed. */
  void start(Consumer lock) {
    Thread thread = new Thread(() -> run(lock), "ordo-bridge-" + route.name() + "-reports");
    thread.setDaemon(true);
    thread.start();
  }

  private void run(Consumer lock) {
    try {
      while (true) {
        rejectReport(lock);
        if (!unreported.isEmpty() && System.nanoTime() - dueNanos >= 0) {
          report();
        }
      }
    } catch (IllegalStateException | OrdoException | InterruptedException e) {
      Log.debug("route " + route.name() + ": the lock's consumer has ended: " + e.getMessage());
    }
  }

  /** Any other message stays where it is, since the lock may have been misnamed. */
  private void rejectReport(Consumer lock) throws InterruptedException {
    try (Batch batch = lock.poll(1, POLL)) {
      if (batch.deliveries().isEmpty()) {
        return;
      }
      Delivery delivery = batch.deliveries().get(0);
      String report = delivery.headers().getOrDefault(HEADER, "");
      if (REPORT.matcher(report).matches()) {
        batch.answer(
            delivery, Answer.reject(REASON.formatted(route.name(), route.errorQueue(), report)));
        return;
      }
    }
    Thread.sleep(POLL.toMillis());
  }

  private void report() {
    dueNanos = System.nanoTime() + PAUSE.toNanos();
    String name = route.lock().interfaceName();
    try {
      InterfaceInfo lock = client.admin().getInterface(name);
      long room = DEAD_LETTERS_MAX - lock.deadLetters();
      if (room <= 0) {
        unreported.clear();
      } else if (takesReports(lock)) {
        send(name, room);
      } else {
        warn("it is paused, has messages, or does not have the default stages and destinations");
      }
    } catch (OrdoException e) {
      if (e.reason() == Reason.PERMISSION_DENIED) {
        dueNanos = System.nanoTime() + DENIED_PAUSE.toNanos();
      }
      warn(e.getMessage());
    }
  }

  /** A report must not be refused, reach a worker or another consumer, or hold the lock. */
  private static boolean takesReports(InterfaceInfo lock) {
    InterfaceConfig config = lock.config();
    DestinationConfig destination = config.destinations().get(0);
    return !config.paused()
        && !config.draining()
        && !lock.ingestHeld()
        && config.stages().isEmpty()
        && config.destinations().size() == 1
        && destination.onFailure().action() == FailurePolicy.Action.SKIP
        && destination.haltAfterFailures() == 0
        && lock.destinations().get(0).checkpoint() == lock.lastSequence();
  }

  private void send(String lock, long room) {
    Producer producer =
        client.producer().onRefusal(Producer.OnRefusal.GIVE_UP).giveUpAfter(PAUSE).start();
    try {
      for (String code : unreported.keySet().stream().limit(room).toList()) {
        long count = unreported.getOrDefault(code, 0L);
        Map<String, String> headers = Map.of(HEADER, code + " (" + count + ")");
        producer.send(lock, Message.of(new byte[0]).withHeaders(headers));
        unreported.computeIfPresent(code, (key, now) -> now > count ? now - count : null);
      }
    } finally {
      producer.abort();
    }
  }

  private void warn(String why) {
    Log.warn(
        "route %s: ordo status does not show the messages on %s, because the lock %s takes no report: %s"
            .formatted(route.name(), route.errorQueue(), route.lock().interfaceName(), why));
  }
}
