package io.ordo;

import io.ordo.admin.InterfaceInfo;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;

/**
 * Keeps a consumer subscribed to one destination of all interfaces with a prefix, which it lists or
 * is offered.
 */
final class Discovery {
  private static final long REFRESH_EVERY = TimeUnit.SECONDS.toNanos(5);

  /** The payload bytes that the interfaces share, and the most for one of them. */
  private static final long BYTES_TOTAL = Runtime.getRuntime().maxMemory() / 16;

  private static final int BYTES_MAX = 4 << 20;

  /**
   * For how many refreshes a failure shows in the health: until after the next try, which for an
   * offer comes within 10 s.
   */
  private static final int LISTED_FAILURE_REFRESHES = 1;

  private static final int OFFERED_FAILURE_REFRESHES = 3;

  final String prefix;
  private final ConsumerLoop loop;
  private final Admin admin;
  private final String destination;
  private final java.util.function.Consumer<SubscribeTo> subscriber;

  /** Not the consumer's callbacks, which may all be waiting for a receiver. */
  private final Pool thread = new Pool("ordo-consumer-discovery", 1);

  private final AtomicInteger unhealthyRefreshes = new AtomicInteger();

  Discovery(
      ConsumerLoop loop,
      Admin admin,
      String prefix,
      String destination,
      java.util.function.Consumer<SubscribeTo> subscriber) {
    this.loop = loop;
    this.admin = admin;
    this.prefix = Settings.name("prefix", prefix, 0);
    this.destination = Settings.name("destination", destination, 1);
    this.subscriber = subscriber;
    if (!prefix.matches("[A-Za-z0-9._/-]*")) {
      throw new IllegalArgumentException(
          "prefix is \"" + prefix + "\"; allowed: the beginning of names, without *");
    }
  }

  /** Returns the options of a subscription to the prefix itself. */
  SubscribeTo claim() {
    return options(SubscribeTo.prefixOf(this), LISTED_FAILURE_REFRESHES);
  }

  /** Lists the interfaces and subscribes to the new ones, now and every 5 s. */
  void startListing() {
    start(() -> admin.listInterfaces(prefix).stream().filter(this::isWanted).toList());
  }

  /** Claims the prefix now, and within 5 s after each failure. Its interfaces arrive as offers. */
  void startClaiming(PrefixSubscription subscription) {
    start(() -> {
      subscription.ensureClaimed();
      return List.of();
    });
  }

  private void start(Supplier<List<InterfaceInfo>> find) {
    thread.execute(() -> refresh(find));
  }

  /**
   * Passes an offered interface to the subscriber, then runs one of the two callbacks on the loop.
   */
  void offer(Subscription claim, SubscribeTo found, Runnable onReturned, Runnable onThrown) {
    thread.execute(() -> {
      try {
        // How many interfaces will be busy at once is unknown, so the nth gets 1/(8n) of the
        // bytes. Then 25,000 of them have 1.3 times the total.
        subscribe(found, 8L * Math.max(loop.open.size(), 1), OFFERED_FAILURE_REFRESHES);
        loop.post(onReturned);
      } catch (Throwable e) {
        loop.post(onThrown);
        if (!claim.isClosed()) {
          report(
              found.interfaceName() + ": the subscriber threw " + e.getClass().getName(),
              OFFERED_FAILURE_REFRESHES);
        }
      }
    });
  }

  private void refresh(Supplier<List<InterfaceInfo>> find) {
    try {
      List<InterfaceInfo> found = find.get();
      if (unhealthyRefreshes.getAndUpdate(left -> Math.max(left - 1, 0)) == 0) {
        loop.troubles.end(this);
      }
      for (InterfaceInfo info : found) {
        subscribe(
            SubscribeTo.found(info.name(), info.id()), found.size(), LISTED_FAILURE_REFRESHES);
      }
    } catch (RuntimeException e) {
      loop.troubles.report(
          this, "cannot subscribe to the prefix " + prefix + ": " + e.getMessage());
    }
    loop.post(() -> loop.after(REFRESH_EVERY, () -> start(find)));
  }

  private void subscribe(SubscribeTo found, long shares, int failureRefreshes) {
    SubscribeTo to = options(found, failureRefreshes);
    if (!loop.open.containsKey(to.key())) {
      subscriber.accept(to.creditBytes((int) Math.min(1 + BYTES_TOTAL / shares, BYTES_MAX)));
    }
  }

  /** Taking the grant of a JMS bridge's lock would stop its route. */
  private boolean isWanted(InterfaceInfo info) {
    return !info.name().startsWith("jms-bridge/")
        && !info.config().managedBy().equals("jms-bridge")
        && info.destinations().stream().anyMatch(state -> state.name().equals(destination));
  }

  /** Selects the destination, and keeps a failure from ending the consumer. */
  private SubscribeTo options(SubscribeTo named, int failureRefreshes) {
    SubscribeTo to = named.destination(destination);
    return to.onFailure(failure -> {
      if (!isDeletion(failure)) {
        report(to + ": " + failure.getMessage(), failureRefreshes);
      }
    });
  }

  private void report(String failure, int refreshes) {
    unhealthyRefreshes.set(refreshes);
    loop.troubles.report(this, "cannot subscribe to " + failure);
  }

  static boolean isDeletion(OrdoException failure) {
    return failure.reason() == Reason.UNKNOWN_INTERFACE
        || failure.reason() == Reason.UNKNOWN_DESTINATION;
  }
}
