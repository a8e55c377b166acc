package io.ordo;

import static java.util.Objects.requireNonNull;

import java.util.List;
import java.util.Optional;
import java.util.UUID;

/** What to subscribe to, and how. It is immutable: each setting returns a copy. */
public final class SubscribeTo {
  private final String interfaceName;
  private String destination = "default";
  String receiver = "";
  int credits;
  int creditBytes;
  boolean skipMarkers;
  Position position;
  PositionSource positionSource;
  PositionStore positionStore;
  java.util.function.Consumer<Grant> onGranted;
  java.util.function.Consumer<OrdoException> onFailure;

  /** Takes the offers of a subscription to a prefix. Null for a subscription to an interface. */
  Discovery discovery;

  /** The prefix for whose owner it was made, or null. */
  private String ownedPrefix;

  private UUID interfaceId;

  private SubscribeTo(String interfaceName) {
    this.interfaceName = interfaceName;
  }

  /** Selects the destination {@code default} of this interface. */
  public static SubscribeTo of(String interfaceName) {
    return new SubscribeTo(Settings.name("interfaceName", interfaceName, 1));
  }

  /** Selects a prefix. The name ends in {@code *}, so that it differs from every interface's. */
  static SubscribeTo prefixOf(Discovery discovery) {
    SubscribeTo to = new SubscribeTo(discovery.prefix + "*");
    to.discovery = discovery;
    return to;
  }

  static SubscribeTo found(String interfaceName, UUID interfaceId) {
    SubscribeTo to = of(interfaceName);
    to.interfaceId = interfaceId;
    return to;
  }

  /** Returns the interface's name. */
  public String interfaceName() {
    return interfaceName;
  }

  /** Returns the interface's id, if the consumer has found the interface under a prefix. */
  public Optional<UUID> interfaceId() {
    return Optional.ofNullable(interfaceId);
  }

  /** Returns the destination's name. */
  public String destination() {
    return destination;
  }

  /** Selects another destination. */
  public SubscribeTo destination(String name) {
    SubscribeTo copy = copy();
    copy.destination = Settings.name("destination", name, 1);
    return copy;
  }

  /**
   * Names the system that gets the messages, in at most 255 bytes. Subscriptions with the same name
   * share one circuit breaker, also across consumers. Viewers see it. Default: this consumer's
   * subscriptions to destinations of the same name share one.
   */
  public SubscribeTo receiver(String name) {
    SubscribeTo copy = copy();
    copy.receiver = Settings.name("receiver", name, 0);
    return copy;
  }

  /**
   * Limits the unacknowledged deliveries, which the consumer keeps in memory. Default: the
   * destination's {@code max_in_flight}.
   */
  public SubscribeTo credits(int credits) {
    SubscribeTo copy = copy();
    copy.credits = Settings.range("credits", credits, 1, Integer.MAX_VALUE);
    return copy;
  }

  /**
   * Limits that memory by size: no further delivery is sent while the payloads of the
   * unacknowledged ones have this many bytes or more. Default: no limit.
   */
  public SubscribeTo creditBytes(int bytes) {
    SubscribeTo copy = copy();
    copy.creditBytes = Settings.range("creditBytes", bytes, 1, Integer.MAX_VALUE);
    return copy;
  }

  /**
   * Passes {@linkplain Delivery#isSkip skip markers} to the handler. Default: the consumer
   * acknowledges them itself.
   */
  public SubscribeTo skipMarkers(boolean pass) {
    SubscribeTo copy = copy();
    copy.skipMarkers = pass;
    return copy;
  }

  /** Names the last delivery that the receiver has stored, which counts as an acknowledgment. */
  public SubscribeTo position(Position position) {
    SubscribeTo copy = withoutPosition();
    copy.position = requireNonNull(position, "position");
    return copy;
  }

  /**
   * Reads the receiver's position before each subscribe, including those after a reconnect. It is
   * not read again when a waiting consumer gets the grant, so the handler must still discard what
   * the stored position {@linkplain Position#includes includes}.
   */
  public SubscribeTo position(PositionSource source) {
    SubscribeTo copy = withoutPosition();
    copy.positionSource = requireNonNull(source, "source");
    return copy;
  }

  /**
   * Like {@link #position(PositionSource)}, but the cluster also queries the store, and so finds
   * lost messages without waiting for the next delivery.
   */
  public SubscribeTo positionStore(PositionStore store) {
    if (requireNonNull(store, "store").equals(positionStore)) {
      return this;
    }
    SubscribeTo copy = withoutPosition();
    copy.positionStore = store;
    return copy;
  }

  /**
   * Sets a callback for each new {@link Grant}. It runs on a pool thread, and deliveries do not
   * wait for it.
   */
  public SubscribeTo onGranted(java.util.function.Consumer<Grant> callback) {
    SubscribeTo copy = copy();
    copy.onGranted = requireNonNull(callback, "callback");
    return copy;
  }

  /**
   * Handles a permanent failure of this subscription, on a pool thread. Without this, it is thrown
   * by {@link Consumer#await}.
   */
  public SubscribeTo onFailure(java.util.function.Consumer<OrdoException> callback) {
    SubscribeTo copy = copy();
    copy.onFailure = requireNonNull(callback, "callback");
    return copy;
  }

  /** Returns the options for an interface under an owned prefix, whose store may be null. */
  SubscribeTo underPrefix(String prefix, PositionStore store) {
    SubscribeTo copy = copy();
    copy.ownedPrefix = prefix;
    copy.positionStore = store;
    return copy;
  }

  /** Returns true if the leader may end the subscription, and offer it again later. */
  boolean endsWhenIdle() {
    return ownedPrefix != null;
  }

  /** Returns the key of the subscription to the prefix for which this one was made. */
  List<String> claimKey() {
    return List.of(ownedPrefix + "*", destination);
  }

  boolean readsPosition() {
    return discovery == null && (positionStore != null || positionSource != null);
  }

  /** Returns the position from the store or the source, or null. It may block. */
  Position readPosition() throws Exception {
    if (positionStore != null) {
      return positionStore.read(destination, List.of(interfaceName)).get(interfaceName);
    }
    return positionSource == null ? null : positionSource.read().orElse(null);
  }

  List<String> key() {
    return List.of(interfaceName, destination);
  }

  /** Equal for the subscriptions of a consumer that share a circuit breaker. */
  List<String> dependency() {
    return List.of(receiver, receiver.isEmpty() ? destination : "");
  }

  private SubscribeTo withoutPosition() {
    if (endsWhenIdle()) {
      throw new IllegalStateException(
          this + " is under an owned prefix; give a PositionStore to ownPrefix instead");
    }
    SubscribeTo copy = copy();
    copy.position = null;
    copy.positionSource = null;
    copy.positionStore = null;
    return copy;
  }

  private SubscribeTo copy() {
    SubscribeTo copy = new SubscribeTo(interfaceName);
    copy.destination = destination;
    copy.receiver = receiver;
    copy.credits = credits;
    copy.creditBytes = creditBytes;
    copy.skipMarkers = skipMarkers;
    copy.position = position;
    copy.positionSource = positionSource;
    copy.positionStore = positionStore;
    copy.onGranted = onGranted;
    copy.onFailure = onFailure;
    copy.discovery = discovery;
    copy.ownedPrefix = ownedPrefix;
    copy.interfaceId = interfaceId;
    return copy;
  }

  @Override
  public String toString() {
    return interfaceName + " (destination " + destination + ")";
  }
}
