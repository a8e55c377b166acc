package io.ordo.bridge;

import io.ordo.Consumer;
import io.ordo.OrdoClient;
import io.ordo.OrdoException;
import io.ordo.Position;
import io.ordo.PositionStore;
import io.ordo.PrefixSubscription;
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
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;

/**
 * Keeps a send route subscribed to each of its interfaces, as they come and go, or with own_prefix
 * to those that it is offered.
 */
final class Subscriptions implements AutoCloseable {
  /** The unacknowledged deliveries that the interfaces share, and the least that each gets. */
  private static final int CREDITS_TOTAL = 100_000;

  private static final int CREDITS_MIN = 8;

  /** The payload bytes that all send routes share, and the most for one interface. */
  private static final long BYTES_TOTAL = Runtime.getRuntime().maxMemory() / 4;

  private static final int BYTES_MAX = 32 << 20;

  /** Longer than a takeover, in which subscriptions wait for the grants of the last bridge. */
  private static final long GRANT_WAIT_NANOS = TimeUnit.SECONDS.toNanos(30);

  /** How often the owner of a prefix lists its interfaces, to learn which are deleted. */
  private static final long OWNER_LISTS_NANOS = TimeUnit.HOURS.toNanos(1);

  private final Config config;
  private final Send route;
  private final OrdoClient client;
  private final Consumer consumer;
  private final StateQueue state;
  private final Map<String, Subscription> byName = new ConcurrentHashMap<>();
  private final ScheduledExecutorService timer = Executors.newSingleThreadScheduledExecutor();
  private final Set<String> names = ConcurrentHashMap.newKeySet();

  /** The id that each interface had when the route last subscribed to it. */
  private final Map<String, UUID> ids = new ConcurrentHashMap<>();

  private final PositionStore store = this::read;

  private PrefixSubscription claim;
  private long listedAt = System.nanoTime();
  private volatile String problem;
  private volatile String failure;
  private Map<String, Long> waitingSince = Map.of();

  Subscriptions(Config config, Send route, OrdoClient client, Consumer consumer, StateQueue state) {
    this.config = config;
    this.route = route;
    this.client = client;
    this.consumer = consumer;
    this.state = state;
  }

  void start() {
    if (route.ownsPrefix()) {
      names.addAll(state.names());
      claim = consumer.ownPrefix(route.stem(), route.destination(), store, this::accept);
    }
    refresh();
    long ms = route.discover().toMillis();
    var _ = timer.scheduleWithFixedDelay(this::refresh, ms, ms, TimeUnit.MILLISECONDS);
  }

  /** The interfaces that are not known to be deleted. */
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
      problem = route.ownsPrefix() ? refreshOwned() : refreshListed();
    } catch (RuntimeException e) {
      problem = "cannot read the route's interfaces: " + e.getMessage();
    }
  }

  /** Returns a problem, or null. */
  private String refreshOwned() {
    dropEnded();
    if (System.nanoTime() - listedAt >= OWNER_LISTS_NANOS) {
      list();
      listedAt = System.nanoTime();
    }
    return consumer.health().cause().map(OrdoException::getMessage).orElse(longWait());
  }

  /** Subscribes to new interfaces, and returns a problem or null. */
  private String refreshListed() {
    List<InterfaceInfo> found = list();
    // A failure is reported until its subscription has lasted from one refresh to the next.
    if (!dropEnded()) {
      failure = null;
    }
    for (InterfaceInfo info : found) {
      if (!byName.containsKey(info.name())) {
        SubscribeTo to =
            SubscribeTo.of(info.name())
                .destination(route.destination())
                .positionStore(store)
                .onFailure(e -> failed(info.name(), e));
        subscribe(to, info.id(), found.size());
      }
    }
    return found.isEmpty() && !route.hasPrefix()
        ? "the interface %s or its destination %s does not exist"
            .formatted(route.stem(), route.destination())
        : longWait();
  }

  private boolean dropEnded() {
    return byName.values().removeIf(s -> s.state() == Subscription.State.ENDED);
  }

  private void accept(SubscribeTo offer) {
    String name = offer.interfaceName();
    if (!config.isLock(name)) {
      names.add(name);
      // How many interfaces will be busy at once is unknown, so the nth gets 1/(8n) of the credits.
      subscribe(offer, offer.interfaceId().orElseThrow(), 8 * (byName.size() + 1));
    }
  }

  /** Leaves out the positions of deleted interfaces whose names are in use again. */
  private Map<String, Position> read(String unusedDestination, List<String> interfaceNames) {
    Map<String, Position> positions = new HashMap<>();
    for (String name : interfaceNames) {
      Position position = state.position(name);
      UUID id = ids.get(name);
      if (position != null && (id == null || id.equals(position.interfaceId()))) {
        positions.put(name, position);
      }
    }
    return positions;
  }

  /** Describes a subscription that has long been without its grant, or returns null. */
  private String longWait() {
    long now = System.nanoTime();
    Map<String, Long> waiting = new HashMap<>();
    byName.forEach((name, subscription) -> {
      if (subscription.state() == Subscription.State.WAITING) {
        waiting.put(name, waitingSince.getOrDefault(name, now));
      }
    });
    if (claim != null && claim.isStandby()) {
      waiting.put(route.interfaces(), waitingSince.getOrDefault(route.interfaces(), now));
    }
    waitingSince = waiting;
    return waiting.keySet().stream()
        .filter(name -> now - waiting.get(name) > GRANT_WAIT_NANOS)
        .min(String::compareTo)
        .map(name -> "no grant for " + name + "; it has another consumer, or is quarantined")
        .orElse(null);
  }

  /** Lists the route's interfaces, and updates {@link #names}. */
  private List<InterfaceInfo> list() {
    // Copied first, because the listing may lack an interface that is offered meanwhile.
    Set<String> deleted = new HashSet<>(names);
    List<InterfaceInfo> all =
        route.hasPrefix()
            ? client.admin().listInterfaces(route.stem())
            : client.admin().findInterface(route.stem()).stream().toList();
    List<InterfaceInfo> found =
        all.stream()
            .filter(info -> !config.isLock(info.name()) && hasDestination(info))
            .filter(info -> !info.config().managedBy().equals(Config.LOCK_MANAGER))
            .toList();
    for (InterfaceInfo info : found) {
      names.add(info.name());
      deleted.remove(info.name());
    }
    names.removeAll(deleted);
    ids.keySet().removeAll(deleted);
    return found;
  }

  private boolean hasDestination(InterfaceInfo info) {
    return info.destinations().stream().anyMatch(d -> d.name().equals(route.destination()));
  }

  /** Subscribes with one of this many equal shares of the credits. */
  private void subscribe(SubscribeTo to, UUID interfaceId, int shares) {
    int credits = Math.min(Math.max(CREDITS_MIN, CREDITS_TOTAL / shares), 2 * route.batch());
    long routes = config.routes().stream().filter(Send.class::isInstance).count();
    int bytes = Math.clamp(BYTES_TOTAL / routes / shares, 1, BYTES_MAX);
    ids.put(to.interfaceName(), interfaceId);
    byName.put(
        to.interfaceName(),
        consumer.subscribe(to.credits(credits).creditBytes(bytes).skipMarkers(true)));
  }

  private void failed(String name, OrdoException e) {
    if (e.reason() != Reason.UNKNOWN_INTERFACE && e.reason() != Reason.UNKNOWN_DESTINATION) {
      failure = "cannot subscribe to " + name + ": " + e.getMessage();
    }
  }
}
