package io.ordo.bridge;

import io.ordo.Consumer;
import io.ordo.OrdoClient;
import io.ordo.OrdoException;
import io.ordo.Position;
import io.ordo.Reason;
import io.ordo.SubscribeTo;
import io.ordo.Subscription;
import io.ordo.admin.InterfaceInfo;
import io.ordo.bridge.Config.Send;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;

/** Keeps a send route subscribed to each of its interfaces, as they come and go. */
final class Subscriptions implements AutoCloseable {
  /** The unacknowledged deliveries that the interfaces share, and the least that each gets. */
  private static final int CREDITS_TOTAL = 100_000;

  private static final int CREDITS_MIN = 8;

  /** The payload bytes that all send routes share, and the most for one interface. */
  private static final long BYTES_TOTAL = Runtime.getRuntime().maxMemory() / 4;

  private static final int BYTES_MAX = 32 << 20;

  /** Longer than a takeover, in which subscriptions wait for the grants of the last bridge. */
  private static final long GRANT_WAIT_NANOS = TimeUnit.SECONDS.toNanos(30);

  private final Config config;
  private final Send route;
  private final OrdoClient client;
  private final Consumer consumer;
  private final Function<String, Position> positions;
  private final Map<String, Subscription> byName = new HashMap<>();
  private final ScheduledExecutorService timer = Executors.newSingleThreadScheduledExecutor();
  private volatile Set<String> names = Set.of();
  private volatile String problem;
  private volatile String failure;
  private Map<String, Long> waitingSince = Map.of();

  Subscriptions(
      Config config,
      Send route,
      OrdoClient client,
      Consumer consumer,
      Function<String, Position> positions) {
    this.config = config;
    this.route = route;
    this.client = client;
    this.consumer = consumer;
    this.positions = positions;
  }

  void start() {
    refresh();
    long ms = route.discover().toMillis();
    var unused = timer.scheduleWithFixedDelay(this::refresh, ms, ms, TimeUnit.MILLISECONDS);
  }

  /** The interfaces at the last successful listing. */
  Set<String> names() {
    return names;
  }

  /** Why some or all interfaces are not being delivered. */
  Optional<String> problem() {
    return Optional.ofNullable(failure).or(() -> Optional.ofNullable(problem));
  }

  @Override
  public void close() {
    timer.shutdownNow();
  }

  private void refresh() {
    try {
      List<InterfaceInfo> found = list();
      // A failure is reported until its subscription has lasted from one refresh to the next.
      if (!byName.values().removeIf(s -> s.state() == Subscription.State.ENDED)) {
        failure = null;
      }
      Set<String> listed = new HashSet<>();
      found.forEach(info -> listed.add(info.name()));
      names = listed;
      int interfaces = Math.max(1, found.size());
      int credits = Math.min(Math.max(CREDITS_MIN, CREDITS_TOTAL / interfaces), 2 * route.batch());
      long routes = config.routes().stream().filter(Send.class::isInstance).count();
      int bytes = (int) Math.min(Math.max(1, BYTES_TOTAL / routes / interfaces), BYTES_MAX);
      for (InterfaceInfo info : found) {
        if (!byName.containsKey(info.name())) {
          byName.put(info.name(), subscribe(info, credits, bytes));
        }
      }
      problem =
          found.isEmpty() && !route.hasPrefix()
              ? "the interface %s or its destination %s does not exist"
                  .formatted(route.stem(), route.destination())
              : longWait();
    } catch (RuntimeException e) {
      problem = "cannot read the route's interfaces: " + e.getMessage();
    }
  }

  /** Describes a subscription that has long been without its grant, or returns null. */
  private String longWait() {
    long now = System.nanoTime();
    Map<String, Long> waiting = new HashMap<>();
    byName.forEach(
        (name, subscription) -> {
          if (subscription.state() == Subscription.State.WAITING) {
            waiting.put(name, waitingSince.getOrDefault(name, now));
          }
        });
    waitingSince = waiting;
    return waiting.keySet().stream()
        .filter(name -> now - waiting.get(name) > GRANT_WAIT_NANOS)
        .min(String::compareTo)
        .map(name -> "no grant for " + name + "; it has another consumer, or is quarantined")
        .orElse(null);
  }

  private List<InterfaceInfo> list() {
    List<InterfaceInfo> all =
        route.hasPrefix()
            ? client.admin().listInterfaces(route.stem())
            : client.admin().findInterface(route.stem()).stream().toList();
    return all.stream()
        .filter(info -> !config.isLock(info.name()) && hasDestination(info))
        .filter(info -> !info.config().managedBy().equals(Config.LOCK_MANAGER))
        .toList();
  }

  private boolean hasDestination(InterfaceInfo info) {
    return info.destinations().stream().anyMatch(d -> d.name().equals(route.destination()));
  }

  private Subscription subscribe(InterfaceInfo info, int credits, int bytes) {
    String name = info.name();
    UUID id = info.id();
    return consumer.subscribe(
        SubscribeTo.of(name)
            .destination(route.destination())
            .credits(credits)
            .creditBytes(bytes)
            .skipMarkers(true)
            // A position with another id belongs to a deleted interface of the same name.
            .position(
                () ->
                    Optional.ofNullable(positions.apply(name))
                        .filter(position -> position.interfaceId().equals(id)))
            .onFailure(e -> failed(name, e)));
  }

  private void failed(String name, OrdoException e) {
    if (e.reason() != Reason.UNKNOWN_INTERFACE && e.reason() != Reason.UNKNOWN_DESTINATION) {
      failure = "cannot subscribe to " + name + ": " + e.getMessage();
    }
  }
}
