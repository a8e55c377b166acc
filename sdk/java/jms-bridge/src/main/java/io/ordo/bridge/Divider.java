package io.ordo.bridge;

import io.ordo.Accepted;
import io.ordo.Message;
import io.ordo.OrdoClient;
import io.ordo.OrdoException;
import io.ordo.Producer;
import io.ordo.Reason;
import io.ordo.RefusedException;
import io.ordo.admin.InterfaceConfig;
import io.ordo.admin.InterfaceInfo;
import io.ordo.admin.Ownership;
import io.ordo.admin.Ownerships;
import io.ordo.bridge.Config.Receive;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/**
 * Divides a transaction between Ordo and the old system, and settles Ordo's part.
 *
 * <p>One answer of Ordo decides all open messages of an interface. Nothing is forwarded until Ordo
 * has its part, so a decision can be replaced while the route waits, and no forward stays
 * uncommitted during a wait.
 */
final class Divider {
  /** How often a waiting transaction is decided again. */
  private static final long REVIEW_NANOS = TimeUnit.SECONDS.toNanos(1);

  private final Config config;
  private final Receive route;
  private final OrdoClient client;
  private final Activation activation;
  private final RouteStatus status;
  private final PendingForwards pending;
  private final Ingest ingest;

  private Ownerships owners;
  private long decidedNanos;

  /** The open messages that belong to the old system. */
  private List<Received> old;

  private boolean mustSplit;

  Divider(
      Config config,
      OrdoClient client,
      Activation activation,
      RouteStatus status,
      PendingForwards pending,
      Ingest ingest) {
    this.config = config;
    this.route = pending.route();
    this.client = client;
    this.activation = activation;
    this.status = status;
    this.pending = pending;
    this.ingest = ingest;
  }

  /** Ordo's last answer. */
  Ownerships owners() {
    return owners;
  }

  /**
   * Leaves exactly those messages open that must be forwarded. Returns false if the transaction
   * must be rolled back, and its messages received one at a time.
   */
  boolean settle(List<Received> transaction) throws RouteException, InterruptedException {
    mustSplit = false;
    while (!mustSplit) {
      decide(transaction);
      if (exceedsDeduplication(transaction)) {
        return false;
      }
      for (Received received : transaction) {
        if (received.inbound != null && isOpenForOrdo(received)) {
          received.giveTo(ingest);
        }
      }
      if (ingest.settle(() -> keepWaiting(transaction)) && mayForward() && recognizeAccepted()) {
        // An unusable body is refused last, since its interface may be switched back meanwhile.
        transaction.stream().filter(this::isOpenForOrdo).forEach(each -> each.giveTo(ingest));
        return true;
      }
    }
    return false;
  }

  private boolean isOpenForOrdo(Received received) {
    return received.isOpen() && Owners.isOrdos(owners, received.interfaceName);
  }

  /** Waits until Ordo answers, since any interface may have been created meanwhile. */
  private void decide(List<Received> transaction) throws RouteException, InterruptedException {
    Map<String, List<Message>> messages = new HashMap<>();
    for (Received received : transaction) {
      if (received.isOpen() && received.interfaceName != null) {
        List<Message> own =
            messages.computeIfAbsent(received.interfaceName, name -> new ArrayList<>());
        if (received.inbound != null) {
          own.add(received.inbound.message());
        }
      }
    }
    status.setBackPressure();
    while (true) {
      pending.beginDecision(messages.keySet());
      try {
        owners = Owners.read(client.admin(), messages);
        break;
      } catch (OrdoException e) {
        pause("cannot read which interfaces belong to Ordo: " + e.getMessage());
      }
    }
    decidedNanos = System.nanoTime();
    old = transaction.stream().filter(each -> each.isOpen() && !isOpenForOrdo(each)).toList();
    Set<String> forwarded = new HashSet<>(messages.keySet());
    forwarded.removeIf(name -> Owners.isOrdos(owners, name));
    pending.narrow(forwarded);
  }

  /** The route could not limit the messages of an interface that it did not know yet. */
  private boolean exceedsDeduplication(List<Received> transaction) {
    Map<String, Integer> counts = new HashMap<>();
    for (Received received : transaction) {
      String name = received.interfaceName;
      if (received.inbound != null
          && Owners.isOrdos(owners, name)
          && counts.merge(name, 1, Integer::sum)
              > ReceiveRoute.limitFor(owners.interfaces().get(name).dedupMessages())) {
        return true;
      }
    }
    return false;
  }

  /** Ends the wait for Ordo after a switch, or if forwards could be committed before it. */
  private boolean keepWaiting(List<Received> transaction)
      throws RouteException, InterruptedException {
    if (System.nanoTime() - decidedNanos < REVIEW_NANOS) {
      return true;
    }
    List<Received> before = old;
    decide(transaction);
    if (!old.equals(before)) {
      return false;
    }
    boolean forwardsAhead = false;
    for (Received received : transaction) {
      if (!isOpenForOrdo(received)) {
        forwardsAhead |= received.isOpen();
      } else if (received.inbound != null
          && !owners.interfaces().get(received.interfaceName).accepting()) {
        // JMS cannot commit a part of what a session has received.
        mustSplit = forwardsAhead && owners.incarnation() == route.forwardIncarnation();
        if (!mustSplit) {
          status.setBlocked(describe(received.interfaceName));
        }
        break;
      }
    }
    return !mustSplit;
  }

  private String describe(String name) {
    String state = "takes no messages";
    try {
      Optional<InterfaceConfig> found =
          client.admin().findInterface(name).map(InterfaceInfo::config);
      if (found.filter(InterfaceConfig::draining).isPresent()) {
        state = "is draining";
      } else if (found.filter(InterfaceConfig::paused).isPresent()) {
        state = "is paused";
      }
    } catch (OrdoException e) {
      Log.debug("cannot read the interface " + name + ": " + e.getMessage());
    }
    return "the interface %s %s, and the old system's messages wait behind it"
        .formatted(name, state);
  }

  private boolean mayForward() throws RouteException, InterruptedException {
    if (old.isEmpty() || owners.incarnation() == route.forwardIncarnation()) {
      return true;
    }
    pause(
        ("the cluster has incarnation %d, but forward_incarnation is %d; a restore may have lost"
                + " interfaces and switches, so repeat them and then change the setting")
            .formatted(owners.incarnation(), route.forwardIncarnation()));
    return false;
  }

  /** Closes the messages that an interface accepted before it was switched back. */
  private boolean recognizeAccepted() throws RouteException, InterruptedException {
    List<Received> known = old.stream().filter(this::hasKnownId).toList();
    if (route.idProperty() != null && !known.isEmpty()) {
      return compare(known);
    }
    known.forEach(received -> received.item = Ingest.Item.duplicate());
    return true;
  }

  private boolean hasKnownId(Received received) {
    Ownership found =
        received.inbound == null ? null : owners.interfaces().get(received.interfaceName);
    return found != null && found.known().contains(received.inbound.id());
  }

  /** A sender may use an id again for another payload, which only a send can tell. */
  private boolean compare(List<Received> known) throws RouteException, InterruptedException {
    Producer producer =
        client.producer().onRefusal(Producer.OnRefusal.GIVE_UP).guard(activation::mayBegin).start();
    try {
      List<CompletableFuture<Accepted>> results =
          known.stream()
              .map(each -> producer.sendAsync(each.interfaceName, each.inbound.message()))
              .toList();
      for (int i = 0; i < known.size(); i++) {
        try {
          await(results.get(i));
          known.get(i).item = Ingest.Item.duplicate();
        } catch (ExecutionException e) {
          if (!(e.getCause() instanceof RefusedException refused
              && (refused.reason() == Reason.PAUSED
                  || Ingest.ABOUT_THE_MESSAGE.contains(refused.reason())))) {
            pause(
                "cannot send to " + known.get(i).interfaceName + ": " + e.getCause().getMessage());
            return false;
          }
        }
      }
      return true;
    } finally {
      producer.abort();
    }
  }

  private void await(CompletableFuture<Accepted> result)
      throws ExecutionException, RouteException, InterruptedException {
    while (true) {
      try {
        result.get(Activation.POLL_MS, TimeUnit.MILLISECONDS);
        return;
      } catch (TimeoutException e) {
        activation.check();
      }
    }
  }

  private void pause(String why) throws RouteException, InterruptedException {
    activation.check();
    status.setBlocked(why);
    activation.sleep(config.timing().pauseMin());
  }
}
