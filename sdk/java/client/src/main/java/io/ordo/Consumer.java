package io.ordo;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.LongSupplier;

/**
 * Receives the messages of any number of destinations: each destination's in order, and different
 * destinations concurrently. It is thread-safe.
 *
 * <pre>{@code
 * Consumer consumer = ordo.consumer().start();
 * consumer.subscribe("orders", delivery -> System.out.println(delivery.decode(UTF_8)));
 * consumer.run();
 * }</pre>
 *
 * <p>One consumer at a time has a destination's grant, and others wait to take over. If the cluster
 * does not confirm the grant in time, the handler is interrupted, its result is ignored, and the
 * message comes again. Delivery is at least once; see {@link Delivery#position}.
 *
 * <p>Each subscription keeps its unacknowledged deliveries in memory, by default up to 1,000. With
 * many subscriptions or large payloads, set {@link SubscribeTo#creditBytes}.
 */
public final class Consumer implements AutoCloseable {
  /** A waiting poll notices a close or a failure within this time. */
  private static final long POLL_SLICE = TimeUnit.MILLISECONDS.toNanos(100);

  private final ConsumerLoop loop;
  private final Admin admin;
  private final CompletableFuture<Void> ended;
  private final Object lock = new Object();
  private final AtomicBoolean failurePolled = new AtomicBoolean();
  private final Set<List<String>> claimedPrefixes = new HashSet<>();
  private volatile boolean closed;

  private Consumer(Builder settings) {
    loop = new ConsumerLoop(settings.client.cluster(), settings);
    admin = settings.client.admin();
    ended = loop.outcome.copy();
  }

  /** Subscribes to the destination {@code default} of an interface. */
  public Subscription subscribe(String interfaceName, MessageHandler handler) {
    return subscribe(SubscribeTo.of(interfaceName), handler);
  }

  /**
   * Subscribes with a handler that acknowledges by returning. After an exception, the message comes
   * again in 1 s, 2 s, 4 s and so on, up to the destination's {@code max_attempts}. An {@linkplain
   * Builder#outageRule outage} counts no attempt.
   */
  public Subscription subscribe(SubscribeTo to, MessageHandler handler) {
    requireNonNull(handler, "handler");
    return add(
        to,
        delivery -> {
          handler.handle(delivery);
          return Answer.ack();
        });
  }

  /** Subscribes without a handler, for {@link #poll} or only for the {@link Grant}. */
  public Subscription subscribe(SubscribeTo to) {
    return add(to, null);
  }

  /** Subscribes with a handler that chooses its answer. */
  public Subscription subscribeAnswering(SubscribeTo to, DeliveryHandler handler) {
    return add(to, requireNonNull(handler, "handler"));
  }

  /**
   * Calls {@code subscriber} for each interface with this prefix and destination that the consumer
   * has no subscription to, now and every 5 s. It should subscribe to its argument, whose failure
   * shows only in {@link #health}. Consumers of the same prefix share its interfaces; see also
   * {@link #ownPrefix}.
   */
  public void subscribePrefix(
      String prefix, String destination, java.util.function.Consumer<SubscribeTo> subscriber) {
    checkOpen();
    new Discovery(loop, admin, prefix, destination, requireNonNull(subscriber, "subscriber"))
        .startListing();
  }

  /**
   * Owns this destination of all interfaces with a prefix until the consumer closes, or stands by
   * while another consumer does.
   *
   * <p>{@code subscriber} is called whenever an interface needs a consumer, for one at a time, so
   * it should not block. It subscribes to its argument, to which it may add any setting but a
   * position. That subscription ends after an idle minute. If it returns without subscribing, it
   * yields the destination to other consumers until the next reconnect. If it throws, it is called
   * again within 10 s. Failures show only in {@link #health}.
   */
  public PrefixSubscription ownPrefix(
      String prefix, String destination, java.util.function.Consumer<SubscribeTo> subscriber) {
    return own(prefix, destination, null, subscriber);
  }

  /**
   * Owns a prefix for a receiver that stores positions. The argument of {@code subscriber} has this
   * {@linkplain SubscribeTo#positionStore store}, and the cluster also queries it for idle
   * interfaces. An owner whose store has failed for an interface for 10 s lines up behind any
   * standby.
   */
  public PrefixSubscription ownPrefix(
      String prefix,
      String destination,
      PositionStore store,
      java.util.function.Consumer<SubscribeTo> subscriber) {
    return own(prefix, destination, requireNonNull(store, "store"), subscriber);
  }

  /**
   * Asks the cluster to query all of this consumer's {@linkplain PositionStore stores} again, and
   * does not wait. The consumer does so by itself every five minutes and after each outage.
   */
  public void checkPositions() {
    loop.post(loop.queries::askForCheck);
  }

  private PrefixSubscription own(
      String prefix,
      String destination,
      PositionStore store,
      java.util.function.Consumer<SubscribeTo> subscriber) {
    requireNonNull(subscriber, "subscriber");
    Discovery discovery =
        new Discovery(
            loop,
            admin,
            prefix,
            destination,
            to -> subscriber.accept(to.underPrefix(prefix, store)));
    SubscribeTo claim = store == null ? discovery.claim() : discovery.claim().positionStore(store);
    synchronized (lock) {
      checkOpen();
      if (!claimedPrefixes.add(claim.key())) {
        throw alreadySubscribed(claim);
      }
    }
    PrefixSubscription subscription = new PrefixSubscription(this, claim);
    discovery.startClaiming(subscription);
    return subscription;
  }

  /** Returns the rule that tells outages from other exceptions of handlers. */
  public OutageRule outageRule() {
    return loop.dispatcher.outageRule;
  }

  /**
   * Waits for deliveries of the subscriptions without a handler. The batch has at most {@code max}
   * of them, and at most 16 MiB unless it has only one. It is empty after the timeout, or if the
   * consumer closes meanwhile. Close it in any case.
   *
   * @throws OrdoException once, for the first subscription that fails without {@link
   *     SubscribeTo#onFailure}
   */
  public Batch poll(int max, Duration timeout) throws InterruptedException {
    Settings.range("max", max, 1, Integer.MAX_VALUE);
    long deadline = System.nanoTime() + Settings.nanos("timeout", timeout);
    checkOpen();
    while (true) {
      if (loop.unhandledFailure != null && failurePolled.compareAndSet(false, true)) {
        throw loop.unhandledFailure;
      }
      Batch batch = loop.dispatcher.poll(max, Math.min(deadline - System.nanoTime(), POLL_SLICE));
      if (!batch.deliveries().isEmpty() || closed || deadline - System.nanoTime() <= 0) {
        return batch;
      }
    }
  }

  /**
   * Returns the state of the connection. It is {@code FAILED} once a subscription has failed
   * without {@link SubscribeTo#onFailure}.
   */
  public Health health() {
    OrdoException failure = loop.unhandledFailure;
    if (failure != null && !closed) {
      return new Health(Health.State.FAILED, Optional.of(failure));
    }
    Health connection = loop.health();
    return connection.isHealthy() ? loop.troubles.health().orElse(connection) : connection;
  }

  /** Returns a future that ends as {@link #await} does. */
  public CompletableFuture<Void> whenEnded() {
    return ended;
  }

  /**
   * Waits until the consumer has closed.
   *
   * @throws OrdoException as soon as a subscription fails without {@link SubscribeTo#onFailure};
   *     the others continue
   */
  public void await() throws InterruptedException {
    Waiting.get(loop.outcome);
  }

  /**
   * Like {@link #await}, but closes the consumer after a failure, when the JVM shuts down, or when
   * the thread is interrupted.
   */
  public void run() {
    Waiting.run(loop.outcome, this::close);
  }

  /**
   * Lets the deliveries in flight finish, acknowledges them, and returns the grants. Called by a
   * handler, it does not wait.
   */
  @Override
  public void close() {
    synchronized (lock) {
      if (!closed) {
        closed = true;
        loop.open.values().forEach(Subscription::close);
        loop.post(loop::close);
      }
    }
    if (!loop.dispatcher.ownsCurrentThread()) {
      loop.joinQuietly();
    }
  }

  private Subscription add(SubscribeTo to, DeliveryHandler handler) {
    synchronized (lock) {
      checkOpen();
      Subscription subscription = new Subscription(loop, loop.numbers.take(), to, handler);
      if (loop.open.putIfAbsent(to.key(), subscription) != null) {
        loop.numbers.release(subscription.number);
        throw alreadySubscribed(to);
      }
      loop.subscribe(subscription);
      return subscription;
    }
  }

  private static IllegalStateException alreadySubscribed(SubscribeTo to) {
    return new IllegalStateException("this consumer is subscribed to " + to + " already");
  }

  private void checkOpen() {
    if (closed || loop.ended.isDone()) {
      throw new IllegalStateException("the consumer is closed");
    }
  }

  /** Settings of a consumer. */
  public static final class Builder {
    private final OrdoClient client;
    String name = "consumer";
    int concurrency = 64;
    long closeTimeout = TimeUnit.SECONDS.toNanos(10);
    boolean sendExceptionText;
    OutageRule outageRule = OutageRule.standard();
    private LongSupplier nanos = System::nanoTime;
    private LongSupplier wallMillis = System::currentTimeMillis;

    Builder(OrdoClient client) {
      this.client = client;
    }

    /** Sets the name that operators see. Default: {@code consumer}. */
    public Builder name(String name) {
      this.name = Settings.name("name", name, 0);
      return this;
    }

    /**
     * Sets how many handlers run at once, each for another subscription. Threads are started as
     * needed. Default: 64.
     */
    public Builder concurrency(int concurrency) {
      this.concurrency = Settings.range("concurrency", concurrency, 1, 100_000);
      return this;
    }

    /**
     * Limits how long {@link Consumer#close} waits before it aborts the deliveries in flight.
     * Default: 10 s.
     */
    public Builder closeTimeout(Duration time) {
      closeTimeout = Settings.nanos("closeTimeout", time);
      return this;
    }

    /**
     * Reports and logs the text of a handler's exception, which may hold patient data. Default:
     * only its type and any SQLSTATE.
     */
    public Builder sendExceptionText(boolean send) {
      sendExceptionText = send;
      return this;
    }

    /**
     * Sets which exceptions of handlers are outages, and count no attempt. Default: {@link
     * OutageRule#standard}.
     */
    public Builder outageRule(OutageRule rule) {
      outageRule = requireNonNull(rule, "rule");
      return this;
    }

    /** Replaces the clocks of the grant deadlines, for tests. */
    Builder clocks(LongSupplier nanos, LongSupplier wallMillis) {
      this.nanos = nanos;
      this.wallMillis = wallMillis;
      return this;
    }

    Lease lease() {
      return new Lease(nanos, wallMillis);
    }

    /**
     * Starts the consumer, which keeps the JVM alive until it is closed. It connects with its first
     * subscription.
     */
    public Consumer start() {
      Consumer consumer = new Consumer(this);
      client.start(consumer.loop, consumer::close);
      return consumer;
    }
  }
}
