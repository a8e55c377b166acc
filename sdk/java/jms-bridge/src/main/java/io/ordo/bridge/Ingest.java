package io.ordo.bridge;

import io.ordo.Accepted;
import io.ordo.OrdoClient;
import io.ordo.OrdoException;
import io.ordo.Producer;
import io.ordo.Reason;
import io.ordo.RefusedException;
import io.ordo.bridge.Config.Receive;
import java.time.Duration;
import java.util.ArrayList;
import java.util.EnumSet;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicReference;

/**
 * Sends a transaction's messages to Ordo in order, until each is accepted or refused for good.
 *
 * <p>The producer waits out back-pressure by itself. Other obstacles, such as a missing role or
 * interface, fail a message and can disappear before the next one, which would then overtake it. So
 * the first such failure stops the producer, and a new producer sends one message for an interface
 * before it sends the others.
 */
final class Ingest implements AutoCloseable {
  static final Set<Reason> ABOUT_THE_MESSAGE =
      EnumSet.of(
          Reason.INVALID_FIELD,
          Reason.TOO_LARGE,
          Reason.CONFLICTING_PAYLOAD,
          Reason.CONFLICTING_ITEM);
  private static final int PROVEN_MAX = 250_000;

  /** Is asked again and again while messages wait. */
  interface Patience {
    boolean keepWaiting() throws RouteException, InterruptedException;
  }

  /** One message, and what became of it. */
  static final class Item {
    private final Inbound inbound;
    private CompletableFuture<Accepted> inFlight;
    private Accepted accepted;
    private UnusableMessageException refusal;

    private Item(Inbound inbound) {
      this.inbound = inbound;
    }

    static Item refused(UnusableMessageException refusal) {
      Item item = new Item(null);
      item.refusal = refusal;
      return item;
    }

    /** A message that Ordo is known to have, under whatever sequence. */
    static Item duplicate() {
      Item item = new Item(null);
      item.accepted = new Accepted(0, true);
      return item;
    }

    boolean hasResult() {
      return accepted != null || refusal != null;
    }

    /** Null if Ordo has accepted the message. */
    UnusableMessageException refusal() {
      return refusal;
    }

    boolean isDuplicate() {
      return accepted != null && accepted.duplicate();
    }
  }

  private final Config config;
  private final Receive route;
  private final OrdoClient client;
  private final Activation activation;
  private final RouteStatus status;
  private final List<Item> open = new ArrayList<>();

  /** Interfaces that have accepted a message from this producer. */
  private final Set<String> proven = new HashSet<>();

  /** Other interfaces, whose one message is in flight. */
  private final Set<String> probing = new HashSet<>();

  private volatile Producer producer;
  private AtomicReference<String> obstacle;

  Ingest(
      Config config, Receive route, OrdoClient client, Activation activation, RouteStatus status) {
    this.config = config;
    this.route = route;
    this.client = client;
    this.activation = activation;
    this.status = status;
    startProducer();
  }

  /** Sends nothing yet: the nodes need a third less CPU for messages that arrive together. */
  Item add(Inbound inbound) {
    Item item = new Item(inbound);
    open.add(item);
    return item;
  }

  /**
   * Sends the added messages, and waits for their results. Throws only if the activation ends.
   * Returns false if the patience ends first; messages without a result are then sent no more.
   */
  boolean settle(Patience patience) throws RouteException, InterruptedException {
    Duration pause = config.timing().pauseMin();
    while (!open.isEmpty()) {
      open.forEach(this::send);
      for (Item item : open) {
        if (!await(item, patience)) {
          withdraw();
          return false;
        }
      }
      open.removeIf(Item::hasResult);
      probing.clear();
      if (obstacle.get() != null) {
        producer.abort();
        activation.check();
        if (!patience.keepWaiting()) {
          withdraw();
          return false;
        }
        status.setBlocked(obstacle.get());
        activation.sleep(pause);
        Duration doubled = pause.multipliedBy(2);
        Duration max = config.timing().pauseMax();
        pause = doubled.compareTo(max) < 0 ? doubled : max;
        startProducer();
      }
    }
    return true;
  }

  private void withdraw() {
    producer.abort();
    for (Item item : open) {
      if (item.inFlight != null && !item.inFlight.isCompletedExceptionally()) {
        item.accepted = item.inFlight.getNow(null);
      }
    }
    open.clear();
    probing.clear();
    startProducer();
  }

  /** Drops whatever is unsent: by the time it could be sent, Ordo may have forgotten its id. */
  @Override
  public void close() {
    producer.abort();
  }

  private void startProducer() {
    AtomicReference<String> own = new AtomicReference<>();
    obstacle = own;
    proven.clear();
    producer =
        client
            .producer()
            // The route limits its transactions, so the producer need not look up each interface.
            .dedupMessages(2 * route.batch())
            .guard(() -> own.get() == null && activation.mayBegin())
            .start();
  }

  private void send(Item item) {
    String name = item.inbound.interfaceName();
    if (probing.contains(name)) {
      return;
    }
    if (!proven.contains(name)) {
      probing.add(name);
    }
    AtomicReference<String> own = obstacle;
    item.inFlight = producer.sendAsync(name, item.inbound.message());
    var _ =
        item.inFlight.whenComplete((accepted, failure) -> {
          if (failure != null && !isFinal(name, failure)) {
            own.compareAndSet(null, describe(name, failure));
          }
        });
  }

  /** Leaves the item without a result if it must be sent again. False if the patience ends. */
  private boolean await(Item item, Patience patience) throws RouteException, InterruptedException {
    String name = item.inbound.interfaceName();
    while (item.inFlight != null && (obstacle.get() == null || item.inFlight.isDone())) {
      try {
        item.accepted = item.inFlight.get(Activation.POLL_MS, TimeUnit.MILLISECONDS);
        if (proven.size() >= PROVEN_MAX) {
          proven.clear();
        }
        proven.add(name);
        break;
      } catch (TimeoutException e) {
        activation.check();
        status.setBackPressure();
        if (!patience.keepWaiting()) {
          return false;
        }
      } catch (ExecutionException e) {
        if (e.getCause() instanceof RefusedException refused && isFinal(name, refused)) {
          item.refusal =
              new UnusableMessageException(refused.reason().name(), refused.getMessage());
        } else {
          obstacle.compareAndSet(null, describe(name, e.getCause()));
        }
        break;
      }
    }
    item.inFlight = null;
    return true;
  }

  private boolean isFinal(String name, Throwable failure) {
    return failure instanceof RefusedException refused
        && (ABOUT_THE_MESSAGE.contains(refused.reason())
            || (refused.reason() == Reason.UNKNOWN_INTERFACE
                && route.forwardQueue() == null
                && !name.equals(route.interfaceName())));
  }

  private static String describe(String name, Throwable failure) {
    return failure instanceof OrdoException e && e.reason() == Reason.UNKNOWN_INTERFACE
        ? "the interface " + name + " does not exist"
        : "cannot send to " + name + ": " + failure.getMessage();
  }
}
