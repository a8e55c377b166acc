package io.ordo.bridge;

import io.ordo.Position;
import io.ordo.bridge.Config.Send;
import jakarta.jms.BytesMessage;
import jakarta.jms.DeliveryMode;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Queue;
import jakarta.jms.QueueBrowser;
import jakarta.jms.Session;
import java.util.Enumeration;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;

/**
 * A send route's positions, kept on a queue and replaced in the transaction that sends messages.
 *
 * <p>Every transaction consumes the head message and sends a new one, so of two bridges that read
 * the same head, only one can commit. To keep the head small, it has only the positions that have
 * changed since the base message was written. There is no base until the head first overflows.
 */
final class StateQueue {
  /** Beyond this many interfaces, of about 30 bytes and a name each, a position has two parts. */
  static final int HEAD_ENTRIES_MAX = 1024;

  private static final String ROUTE_PROPERTY = "OrdoState";
  private static final String PART_PROPERTY = "OrdoPart";
  private static final String ID_PROPERTY = "OrdoStateId";
  private static final String HEAD = "head";
  private static final String BASE = "base";
  private static final long RECEIVE_MS = 10_000;

  /** Positions of deleted interfaces that are kept, in case a restore brings them back. */
  private static final int UNUSED_ENTRIES_MAX = 10_000;

  private record Stored(long id, Positions positions) {}

  private final Session session;
  private final Queue queue;
  private final Send route;
  private final Map<String, MessageConsumer> consumers = new HashMap<>();
  private final Map<String, Position> committed = new ConcurrentHashMap<>();
  private final Map<String, Position> inHead = new HashMap<>();
  private MessageProducer producer;
  private long headId;
  private long baseId;

  /** The session must be transacted. After any failure, this object is of no further use. */
  StateQueue(Session session, Queue queue, Send route) {
    this.session = session;
    this.queue = queue;
    this.route = route;
  }

  boolean exists() throws JMSException, RouteException {
    return browse(HEAD).isPresent();
  }

  /** Creates the first position. The caller must have the route's client id. */
  void initialize() throws JMSException, RouteException {
    if (browse(HEAD).isPresent()) {
      throw new RouteException("a position already exists on " + route.stateQueue());
    }
    if (browse(BASE).isPresent()) {
      throw new RouteException(
          "a part of an earlier position exists on " + route.stateQueue() + "; remove it first");
    }
    send(HEAD, new Positions(route.destination(), 0, Map.of()));
    session.commit();
  }

  /** Reads the positions without consuming them, which would count as a delivery attempt. */
  void load() throws JMSException, RouteException {
    Stored head = browse(HEAD).orElseThrow(this::missing);
    if (!head.positions().destination().equals(route.destination())) {
      throw new RouteException(
          "the position on %s is for the destination %s, not %s; give the route a new name"
              .formatted(route.stateQueue(), head.positions().destination(), route.destination()));
    }
    headId = head.id();
    baseId = head.positions().base();
    if (baseId != 0) {
      Stored base = browse(BASE).filter(found -> found.id() == baseId).orElseThrow(this::missing);
      committed.putAll(base.positions().entries());
    }
    inHead.putAll(head.positions().entries());
    committed.putAll(inHead);
  }

  /** The last committed position, or null. May be called from any thread. */
  Position position(String interfaceName) {
    return committed.get(interfaceName);
  }

  /** The interfaces that have a position. */
  Set<String> names() {
    return Set.copyOf(committed.keySet());
  }

  /** Starts a transaction by taking the head, which must be the one that this object knows. */
  void begin() throws JMSException, RouteException {
    take(HEAD, headId);
  }

  /** Commits the transaction with new positions, given the names of the route's interfaces. */
  void commit(Map<String, Position> moved, Set<String> existing)
      throws JMSException, RouteException {
    inHead.putAll(moved);
    if (inHead.size() > HEAD_ENTRIES_MAX) {
      if (committed.size() > existing.size() + UNUSED_ENTRIES_MAX) {
        committed.keySet().retainAll(existing);
      }
      Map<String, Position> all = new HashMap<>(committed);
      all.putAll(moved);
      if (baseId != 0) {
        take(BASE, baseId);
      }
      baseId = send(BASE, new Positions(route.destination(), 0, all));
      inHead.clear();
    }
    headId = send(HEAD, new Positions(route.destination(), baseId, inHead));
    session.commit();
    committed.putAll(moved);
  }

  private void take(String part, long id) throws JMSException, RouteException {
    if (!consumers.containsKey(part)) {
      consumers.put(part, session.createConsumer(queue, selector(part)));
    }
    Message message = consumers.get(part).receive(RECEIVE_MS);
    if (message == null) {
      throw new RouteException("the position cannot be taken from " + route.stateQueue());
    }
    if (message.getLongProperty(ID_PROPERTY) != id) {
      throw new RouteException("the position on " + route.stateQueue() + " has changed");
    }
    if (part.equals(BASE)) {
      // Some providers stream a large body, and stall until it is read.
      body(message);
    }
  }

  private long send(String part, Positions positions) throws JMSException {
    if (producer == null) {
      producer = session.createProducer(queue);
      producer.setDeliveryMode(DeliveryMode.PERSISTENT);
    }
    long id = ThreadLocalRandom.current().nextLong(1, Long.MAX_VALUE);
    BytesMessage message = session.createBytesMessage();
    message.setStringProperty(ROUTE_PROPERTY, route.name());
    message.setStringProperty(PART_PROPERTY, part);
    message.setLongProperty(ID_PROPERTY, id);
    message.writeBytes(positions.encode());
    producer.send(message);
    return id;
  }

  private Optional<Stored> browse(String part) throws JMSException, RouteException {
    QueueBrowser browser = session.createBrowser(queue, selector(part));
    try {
      Stored found = null;
      for (Enumeration<?> all = browser.getEnumeration(); all.hasMoreElements(); ) {
        Message message = (Message) all.nextElement();
        if (found != null) {
          throw new RouteException(
              "more than one position exists on " + route.stateQueue() + "; remove the older one");
        }
        found = new Stored(message.getLongProperty(ID_PROPERTY), Positions.decode(body(message)));
      }
      return Optional.ofNullable(found);
    } finally {
      browser.close();
    }
  }

  private static byte[] body(Message message) throws JMSException, RouteException {
    if (!(message instanceof BytesMessage bytes)) {
      throw new RouteException("the position is damaged: it is not a BytesMessage");
    }
    byte[] body = new byte[Math.toIntExact(bytes.getBodyLength())];
    bytes.readBytes(body);
    return body;
  }

  private String selector(String part) {
    return "%s = '%s' AND %s = '%s'".formatted(ROUTE_PROPERTY, route.name(), PART_PROPERTY, part);
  }

  private RouteException missing() {
    return new RouteException(
        "the position is missing from "
            + route.stateQueue()
            + "; run the init command for a new route, otherwise look in the broker's dead letter"
            + " queue");
  }
}
