package io.ordo.bridge;

import io.ordo.OrdoClient;
import io.ordo.OrdoException;
import io.ordo.admin.InterfaceInfo;
import io.ordo.admin.Ownerships;
import io.ordo.bridge.Config.Receive;
import io.ordo.bridge.RouteStatus.Counter;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.Session;
import jakarta.jms.TextMessage;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.TimeUnit;

/**
 * Queue to interface: commits a transaction once Ordo has accepted all of its messages.
 *
 * <p>After a crash before the commit, the broker delivers the messages again and Ordo recognizes
 * their ids. For that, a transaction has at most half of an interface's dedup_messages.
 */
final class ReceiveRoute implements RouteWork {
  /** How long a transaction waits for each further message, and for all of them. */
  private static final long LINGER_MS = 5;

  private static final long COLLECT_NANOS = TimeUnit.MILLISECONDS.toNanos(50);
  private static final long TRANSACTION_BYTES = 16 << 20;
  private static final int INTERFACES_MAX = 250_000;

  /** Counted for a body that was not read. */
  private static final int UNREAD_BYTES = 128 << 10;

  private final Config config;
  private final Receive route;
  private final OrdoClient client;
  private final RouteStatus status;
  private final ErrorReports reports;

  /** Null without forward_queue. */
  private final PendingForwards pending;

  /** The most messages for each interface in one transaction. */
  private final Map<String, Integer> limits = new HashMap<>();

  ReceiveRoute(
      Config config,
      Receive route,
      OrdoClient client,
      RouteStatus status,
      ErrorReports reports,
      PendingForwards pending) {
    this.config = config;
    this.route = route;
    this.client = client;
    this.status = status;
    this.reports = reports;
    this.pending = pending;
  }

  @Override
  public void prepare() throws RouteException {
    try {
      if (route.interfaceName() != null
          && lookUp(route.interfaceName()).isEmpty()
          && pending == null) {
        throw new RouteException("the interface " + route.interfaceName() + " does not exist");
      }
      if (route.interfaceProperty() != null) {
        client.admin().listInterfaces(route.interfacePrefix()).forEach(this::remember);
      }
    } catch (OrdoException e) {
      throw new RouteException("cannot read the route's interfaces: " + e.getMessage());
    }
  }

  @Override
  public void run(Activation activation) throws JMSException, RouteException, InterruptedException {
    Session session = activation.transactedSession();
    ErrorQueue errors =
        new ErrorQueue(
            session.createProducer(activation.queue(session, route.errorQueue())), route.name());
    MessageConsumer consumer = session.createConsumer(activation.queue(session, route.queue()));
    try (Ingest ingest = new Ingest(config, route, client, activation, status)) {
      activation.beforeClose(ingest::close);
      if (pending != null) {
        runForwarding(activation, session, consumer, errors, ingest);
        return;
      }
      status.setActive();
      while (!activation.isStopping()) {
        activation.awaitMayBegin();
        List<Received> transaction = collect(consumer, route.batch(), activation);
        if (!transaction.isEmpty()) {
          transaction.forEach(received -> received.giveTo(ingest));
          ingest.settle(() -> true);
          status.setBackPressure();
          commit(session, errors, transaction);
          status.setActive();
        }
      }
    }
  }

  private void runForwarding(
      Activation activation,
      Session session,
      MessageConsumer consumer,
      ErrorQueue errors,
      Ingest ingest)
      throws JMSException, RouteException, InterruptedException {
    ForwardQueue old =
        new ForwardQueue(session.createProducer(activation.queue(session, route.forwardQueue())));
    Divider divider = new Divider(config, client, activation, status, pending, ingest);
    try (Shadows shadows =
        route.shadowPrefix() == null ? null : new Shadows(route, client, activation, status)) {
      pending.activate(activation);
      status.setActive();
      while (!activation.isStopping()) {
        activation.awaitMayBegin();
        List<Received> transaction = collect(consumer, pending.batch(), activation);
        if (transaction.isEmpty()) {
          continue;
        }
        if (!divider.settle(transaction)) {
          Log.info(
              "route %s: receiving %d messages again, one at a time"
                  .formatted(route.name(), transaction.size()));
          pending.receiveSingly(transaction.size());
          return;
        }
        List<Received> forwards = transaction.stream().filter(Received::isOpen).toList();
        for (Received received : forwards) {
          old.forward(received.jms);
        }
        commit(session, errors, transaction);
        pending.committed();
        status.add(Counter.FORWARDED, forwards.size());
        if (shadows != null) {
          shadows.copy(forwards);
        }
        rememberLimits(divider.owners());
        status.setActive();
      }
    }
  }

  /** Receives the messages of one transaction. */
  private List<Received> collect(MessageConsumer consumer, int batch, Activation activation)
      throws JMSException, RouteException, InterruptedException {
    List<Received> transaction = new ArrayList<>();
    Map<String, Integer> counts = new HashMap<>();
    long bytes = 0;
    Message jms = consumer.receive(Activation.POLL_MS);
    long started = System.nanoTime();
    while (jms != null) {
      boolean full;
      try {
        Inbound inbound = read(jms);
        int limit = limit(inbound.interfaceName(), activation);
        transaction.add(new Received(jms, inbound));
        bytes += inbound.payloadBytes();
        full = counts.merge(inbound.interfaceName(), 1, Integer::sum) >= limit;
      } catch (UnusableMessageException e) {
        transaction.add(unusable(jms, e));
        bytes += UNREAD_BYTES;
        // A provider may discard the unread body of a large message at the next receive. An old
        // system's messages may all be unusable, so there only a large one ends the transaction.
        full = pending == null || e.code().equals("TOO_LARGE");
      }
      if (full
          || transaction.size() >= batch
          || bytes >= TRANSACTION_BYTES
          || System.nanoTime() - started > COLLECT_NANOS) {
        break;
      }
      jms = consumer.receive(LINGER_MS);
    }
    return transaction;
  }

  /**
   * Text that does not fit its MSH-18 may be a redelivery of what an earlier version has stored. On
   * the error queue it would be doubled, so Ordo gets to compare it if it knows the id.
   */
  private Inbound read(Message jms) throws JMSException, UnusableMessageException {
    try {
      return Inbound.of(jms, route, config);
    } catch (UnusableMessageException e) {
      if (e.code().equals(Bodies.ENCODING) && jms instanceof TextMessage text) {
        Inbound stored =
            Inbound.of(jms, Bodies.encode(text.getText(), route.charset()), route, config);
        String name = stored.interfaceName();
        Ownerships owners = client.admin().ownership(Map.of(name, List.of(stored.id())));
        if (owners.get(name).filter(found -> !found.known().isEmpty()).isPresent()) {
          return stored;
        }
      }
      throw e;
    }
  }

  /** A message without a valid name can only be the old system's, and a reserved one nobody's. */
  private Received unusable(Message jms, UnusableMessageException why) throws JMSException {
    String name = Inbound.givenName(jms, route);
    boolean valid = name != null && ConfigReader.ORDO_NAME.matcher(name).matches();
    Received received = new Received(jms, valid ? name : null, why);
    if (valid && (config.isLock(name) || config.isShadow(name))) {
      received.item = Ingest.Item.refused(why);
    }
    return received;
  }

  private void commit(Session session, ErrorQueue errors, List<Received> transaction)
      throws JMSException {
    Map<String, Integer> refusals = new HashMap<>();
    int duplicates = 0;
    for (Received received : transaction) {
      if (received.isOpen()) {
        continue;
      }
      UnusableMessageException refusal = received.item.refusal();
      if (refusal != null) {
        errors.forward(received.jms, refusal);
        refusals.merge(refusal.code(), 1, Integer::sum);
      } else if (received.item.isDuplicate()) {
        duplicates++;
      }
    }
    status.add(Counter.DUPLICATES, duplicates);
    session.commit();
    status.add(Counter.TRANSACTIONS, 1);
    status.add(Counter.MESSAGES, transaction.size());
    if (!refusals.isEmpty()) {
      refusals.values().forEach(count -> status.add(Counter.REFUSALS, count));
      refusals.forEach(reports::add);
      Log.warn("route " + route.name() + ": moved to " + route.errorQueue() + ": " + refusals);
    }
  }

  /** Waits until the limit is known, since giving up would roll the transaction back. */
  private int limit(String name, Activation activation)
      throws UnusableMessageException, RouteException, InterruptedException {
    Integer known = limits.get(name);
    if (known != null) {
      return known;
    }
    if (pending != null) {
      // Most interfaces may not exist. The divider asks for all of a transaction at once.
      return Integer.MAX_VALUE;
    }
    while (true) {
      try {
        Optional<Integer> limit = lookUp(name);
        if (limit.isEmpty() && !name.equals(route.interfaceName())) {
          throw new UnusableMessageException(
              "UNKNOWN_INTERFACE", "the interface " + name + " does not exist");
        }
        return limit.orElse(1);
      } catch (OrdoException e) {
        status.setBlocked("cannot read the interface " + name + ": " + e.getMessage());
        activation.sleep(config.timing().pauseMin());
      }
    }
  }

  private Optional<Integer> lookUp(String name) {
    return client.admin().findInterface(name).map(this::remember);
  }

  private void rememberLimits(Ownerships owners) {
    owners.interfaces().forEach((name, found) -> rememberLimit(name, found.dedupMessages()));
  }

  private int remember(InterfaceInfo info) {
    return rememberLimit(info.name(), info.config().dedupMessages());
  }

  private int rememberLimit(String name, long dedupMessages) {
    if (limits.size() >= INTERFACES_MAX) {
      limits.clear();
    }
    int limit = limitFor(dedupMessages);
    limits.put(name, limit);
    return limit;
  }

  static int limitFor(long dedupMessages) {
    return (int) Math.max(1, dedupMessages / 2);
  }
}
