package io.ordo;

import io.grpc.Status;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import ordo.v1.Watch.WatchRequest;
import ordo.v1.Watch.WatchResponse;
import ordo.v1.WatchServiceGrpc;

/**
 * Streams what happened to messages, in log order.
 *
 * <pre>{@code
 * try (Watch watch = client.watch("orders", Watch.FROM_START)) {
 *   while (true) {
 *     WatchEvent event = watch.next();
 *     // Store watch.cursor() with the effect of the event.
 *   }
 * }
 * }</pre>
 *
 * <p>Any node serves a watch. If it fails, another one continues after the last event, so events
 * can repeat but are not left out. One thread reads; any thread may close.
 */
public final class Watch implements AutoCloseable {
  /** The cursor for everything that is retained. */
  public static final String FROM_START = "0";

  /** The cursor for what happens after the first read has reached a node. */
  public static final String FROM_NOW = "";

  /** An idle node sends an empty response every second. */
  private static final long SILENCE_SECONDS_MAX = 5;

  private final Cluster cluster;
  private final String prefix;
  private final CountDownLatch closed = new CountDownLatch(1);
  private final Deque<WatchEvent> events = new ArrayDeque<>();
  private LeaderFinder finder;
  private String address;
  private boolean everReached;
  private volatile NodeStream<WatchRequest, WatchResponse> stream;

  /** Time spent waiting for the current response; the caller's own pauses do not count. */
  private long silentNanos;

  /** When the pause before the next connection ends, if one has begun. */
  private Long pauseEndNanos;

  /** Where another node continues. */
  private String received;

  private volatile String returned;

  Watch(Cluster cluster, String prefix, String cursor) {
    this.cluster = cluster;
    this.prefix = Objects.requireNonNull(prefix, "prefix");
    received = Objects.requireNonNull(cursor, "cursor");
    returned = cursor;
    finder = new LeaderFinder(cluster);
  }

  /**
   * Returns the place from which a new watch continues: after the last event that was returned, and
   * after any later events of other interfaces that the node has passed.
   */
  public String cursor() {
    return returned;
  }

  /**
   * Waits for the next event, however long the cluster is unreachable.
   *
   * @throws RefusedException if no node will serve this watch: with {@link Reason#TRIMMED} if
   *     events after the cursor have expired, with {@link Reason#RESTORED} if a restore has lost
   *     events before it, or because of the credentials or an invalid argument
   * @throws UnsentException if the TLS settings have not worked with any node
   * @throws IllegalStateException if the watch or its client is closed, also while waiting
   */
  public WatchEvent next() throws InterruptedException {
    while (true) {
      Optional<WatchEvent> event = poll(Duration.ofDays(1));
      if (event.isPresent()) {
        return event.get();
      }
    }
  }

  /**
   * Like {@link #next}, but returns nothing after {@code wait}. The {@link #cursor} may move even
   * without an event.
   */
  public Optional<WatchEvent> poll(Duration wait) throws InterruptedException {
    long waitNanos = Math.max(0, TimeUnit.NANOSECONDS.convert(wait));
    long begin = System.nanoTime();
    long leftNanos = waitNanos;
    requireOpen();
    while (events.isEmpty() && leftNanos >= 0) {
      try {
        if (stream == null) {
          connect(leftNanos);
        } else {
          receive(leftNanos);
        }
      } catch (Refusal refusal) {
        failed(refusal);
      }
      requireOpen();
      leftNanos = waitNanos - (System.nanoTime() - begin);
    }
    WatchEvent event = events.poll();
    if (event != null) {
      returned = events.isEmpty() ? received : event.cursor();
    }
    return Optional.ofNullable(event);
  }

  /** Ends the watch. Closing it again has no effect. */
  @Override
  public void close() {
    closed.countDown();
    disconnect();
  }

  private void connect(long leftNanos) throws Refusal, InterruptedException {
    if (pauseEndNanos == null) {
      pauseEndNanos = System.nanoTime() + finder.pauseNanos();
    }
    long pauseNanos = pauseEndNanos - System.nanoTime();
    if (closed.await(Math.min(pauseNanos, leftNanos), TimeUnit.NANOSECONDS)
        || pauseNanos > leftNanos) {
      return;
    }
    pauseEndNanos = null;
    silentNanos = 0;
    address = finder.next();
    var opened = NodeStream.open(cluster, address, WatchServiceGrpc.getWatchMethod(), () -> {});
    opened.send(WatchRequest.newBuilder().setPrefix(prefix).setCursor(received).build());
    opened.halfClose();
    stream = opened;
  }

  private void receive(long leftNanos) throws Refusal, InterruptedException {
    var current = stream;
    if (current == null) {
      return;
    }
    long silenceNanosMax = TimeUnit.SECONDS.toNanos(SILENCE_SECONDS_MAX);
    long begin = System.nanoTime();
    WatchResponse response = current.next(Math.min(leftNanos, silenceNanosMax - silentNanos));
    if (response == null) {
      silentNanos += System.nanoTime() - begin;
      if (silentNanos >= silenceNanosMax) {
        throw Refusal.local(
            Status.Code.UNAVAILABLE, address + " sent nothing for " + SILENCE_SECONDS_MAX + " s");
      }
      return;
    }
    silentNanos = 0;
    if (response.getEventsCount() > 0) {
      // The node works, so a later failure begins with the shortest pause.
      finder = new LeaderFinder(cluster);
    }
    finder.reached(address);
    everReached = true;
    response.getEventsList().forEach(event -> events.add(eventOf(event)));
    received = response.getCursor();
    if (events.isEmpty()) {
      returned = received;
    }
  }

  private void failed(Refusal refusal) {
    disconnect();
    requireOpen();
    if (!refusal.isTransient()) {
      throw new RefusedException(refusal);
    }
    finder.failed(address, refusal);
    // Certificates that have worked before may be in the middle of being replaced.
    if (!everReached && finder.isRefusedEverywhere()) {
      Refusal cause = finder.cause(refusal);
      finder.gaveUp();
      throw new UnsentException(cause);
    }
  }

  private void disconnect() {
    var current = stream;
    stream = null;
    if (current != null) {
      current.close();
    }
  }

  private void requireOpen() {
    if (closed.getCount() == 0 || cluster.isClosed()) {
      disconnect();
      throw new IllegalStateException("the watch is closed");
    }
  }

  private static WatchEvent eventOf(ordo.v1.Watch.WatchEvent it) {
    int reason = it.getReasonValue();
    return new WatchEvent(
        it.getCursor(),
        AdminMapping.named(it.getKind(), "WATCH_EVENT_KIND_", WatchEvent.Kind.UNKNOWN),
        it.getInterface(),
        it.getDestination(),
        it.getSequence(),
        it.getOrigin(),
        Wire.uuid(it.getMessageId()),
        reason == 0 ? Optional.empty() : Optional.of(SkipReason.of(reason)),
        it.getMayCome(),
        Instant.ofEpochMilli(it.getAtMs()));
  }
}
