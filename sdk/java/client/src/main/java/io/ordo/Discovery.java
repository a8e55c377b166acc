package io.ordo;

import io.ordo.admin.InterfaceInfo;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/** Keeps a consumer subscribed to one destination of all interfaces with a prefix. */
final class Discovery {
  private static final long LIST_EVERY = TimeUnit.SECONDS.toNanos(5);

  /** The payload bytes that the interfaces share, and the most for one of them. */
  private static final long BYTES_TOTAL = Runtime.getRuntime().maxMemory() / 16;

  private static final int BYTES_MAX = 4 << 20;

  private final ConsumerLoop loop;
  private final Admin admin;
  private final String prefix;
  private final String destination;
  private final java.util.function.Consumer<SubscribeTo> subscriber;

  /** Not the consumer's callbacks, which may all be waiting for a receiver. */
  private final Pool thread = new Pool("ordo-consumer-discovery", 1);

  private final AtomicBoolean failedSinceListing = new AtomicBoolean();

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

  void start() {
    thread.execute(this::refresh);
  }

  private void refresh() {
    try {
      List<InterfaceInfo> found =
          admin.listInterfaces(prefix).stream().filter(this::isWanted).toList();
      if (!failedSinceListing.getAndSet(false)) {
        loop.troubles.end(this);
      }
      for (InterfaceInfo info : found) {
        SubscribeTo to = SubscribeTo.of(info.name()).destination(destination);
        if (!loop.open.containsKey(to.key())) {
          int bytes = (int) Math.min(1 + BYTES_TOTAL / found.size(), BYTES_MAX);
          subscriber.accept(to.creditBytes(bytes).onFailure(failure -> failed(to, failure)));
        }
      }
    } catch (RuntimeException e) {
      loop.troubles.report(
          this, "cannot subscribe to the prefix " + prefix + ": " + e.getMessage());
    }
    loop.post(() -> loop.after(LIST_EVERY, this::start));
  }

  /** Taking the grant of a JMS bridge's lock would stop its route. */
  private boolean isWanted(InterfaceInfo info) {
    return !info.name().startsWith("jms-bridge/")
        && !info.config().managedBy().equals("jms-bridge")
        && info.destinations().stream().anyMatch(state -> state.name().equals(destination));
  }

  private void failed(SubscribeTo to, OrdoException failure) {
    if (failure.reason() != Reason.UNKNOWN_INTERFACE
        && failure.reason() != Reason.UNKNOWN_DESTINATION) {
      failedSinceListing.set(true);
      loop.troubles.report(this, "cannot subscribe to " + to + ": " + failure.getMessage());
    }
  }
}
