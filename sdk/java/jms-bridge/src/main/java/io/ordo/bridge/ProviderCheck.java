package io.ordo.bridge;

import io.ordo.bridge.Config.Route;
import jakarta.jms.Connection;
import jakarta.jms.DeliveryMode;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Queue;
import jakarta.jms.QueueBrowser;
import jakarta.jms.Session;
import java.io.PrintStream;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import java.util.function.UnaryOperator;
import java.util.stream.IntStream;

/** Tries on a scratch queue what the bridge needs of a provider. It takes only its own messages. */
final class ProviderCheck {
  private static final String RUN = "OrdoCheck";
  private static final String INDEX = "OrdoIndex";
  private static final long RECEIVE_MS = 10_000;
  private static final long DELAY_MS_MAX = 250;
  private static final int MESSAGES = 20;

  /** More than the default limit of any provider that the guide names. */
  private static final int ROLLBACKS = 25;

  private static final String NO_DELAY =
      "set the redelivery delay to 0 (Artemis: redelivery-delay; Classic:"
          + " jms.redeliveryPolicy.initialRedeliveryDelay and redeliveryDelay; Oracle AQ:"
          + " retry_delay; WebLogic: Redelivery Delay Override)";
  private static final String NO_LIMIT =
      "remove the redelivery limit (Artemis: max-delivery-attempts -1; Classic:"
          + " jms.redeliveryPolicy.maximumRedeliveries=-1; IBM MQ: BOTHRESH(0); Oracle AQ:"
          + " max_retries; WebLogic: Redelivery Limit)";
  private static final String NO_EXPIRY =
      "remove the expiry that the broker or the connection factory imposes (Artemis: expiry-delay"
          + " and max-expiry-delay; Classic: zeroExpirationOverride; IBM MQ: CAPEXPRY; WebLogic:"
          + " Time-to-Live Override)";
  private static final Map<String, Object> PROPERTIES =
      Map.ofEntries(
          Map.entry("aBoolean", true),
          Map.entry("aByte", (byte) 1),
          Map.entry("aShort", (short) 2),
          Map.entry("anInt", 3),
          Map.entry("aLong", Long.MAX_VALUE),
          Map.entry("aFloat", 0.1f),
          Map.entry("aDouble", 0.1),
          Map.entry("aString", "Gr\u00f6\u00dfe"),
          Map.entry("anEmptyString", ""));

  private final Config config;
  private final Arguments arguments;
  private final Broker broker;
  private final PrintStream out;
  private final String run = UUID.randomUUID().toString();
  private boolean safe = true;

  ProviderCheck(Config config, Arguments arguments, Broker broker, PrintStream out) {
    this.config = config;
    this.arguments = arguments;
    this.broker = broker;
    this.out = out;
  }

  /** Returns whether everything is safe. */
  boolean run() throws JMSException, RouteException, InterruptedException {
    Thread.currentThread().setContextClassLoader(broker.loader());
    refuseRouteQueues(arguments.scratchQueue(), name -> name);
    try (Scratch scratch = new Scratch()) {
      Map<String, String> brokerNames = brokerNames(scratch.session);
      refuseRouteQueues(scratch.queue.getQueueName(), brokerNames::get);
      Loops.check(config, brokerNames::get);
      QueueBrowser browser = scratch.session.createBrowser(scratch.queue);
      if (browser.getEnumeration().hasMoreElements()) {
        throw refusal("which is not empty");
      }
      browser.close();
      var provider = scratch.connection.getMetaData();
      out.println(
          "provider: " + provider.getJMSProviderName() + " " + provider.getProviderVersion());
    }
    try {
      checkArrival();
      checkOrder();
      checkRedelivery();
    } finally {
      try (Scratch scratch = new Scratch()) {
        scratch.receive(MESSAGES + 2, 1_000);
        scratch.session.commit();
      }
    }
    checkClientIds(arguments.config());
    return safe;
  }

  /** The broker's name for each queue of the routes, which a JNDI name may hide. */
  private Map<String, String> brokerNames(Session session) throws JMSException, RouteException {
    Map<String, String> names = new HashMap<>();
    for (Route route : config.routes()) {
      for (String name : RouteConflicts.queues(route).values()) {
        names.put(name, broker.queue(session, name).getQueueName());
      }
    }
    return names;
  }

  private void refuseRouteQueues(String scratch, UnaryOperator<String> brokerName) {
    for (Route route : config.routes()) {
      for (Map.Entry<String, String> queue : RouteConflicts.queues(route).entrySet()) {
        if (scratch.equals(brokerName.apply(queue.getValue()))) {
          throw refusal("which is the " + queue.getKey() + " of route " + route.name());
        }
      }
    }
  }

  private ConfigException refusal(String why) {
    return new ConfigException(
        "--scratch-queue is \"%s\", %s; name an empty queue that nothing uses"
            .formatted(arguments.scratchQueue(), why));
  }

  private void checkArrival() throws JMSException, RouteException {
    try (Scratch scratch = new Scratch()) {
      scratch.send(0, 1, PROPERTIES);
      Message message = scratch.first(0);
      Map<String, Object> changed = new TreeMap<>(PROPERTIES);
      for (String name : PROPERTIES.keySet()) {
        changed.remove(name, message.getObjectProperty(name));
      }
      scratch.session.commit();
      if (message.getJMSExpiration() == 0) {
        ok("expiry", "a message that is sent without an expiry arrives without one");
      } else {
        long leftMs = Math.max(0, message.getJMSExpiration() - System.currentTimeMillis());
        unsafe(
            "expiry",
            "a message that was sent without one expires in " + leftMs + " ms",
            NO_EXPIRY);
      }
      if (changed.isEmpty()) {
        ok("property types", "every type and an empty string arrive unchanged");
      } else {
        unsafe(
            "property types",
            "these arrive changed or not at all: " + changed.keySet(),
            "make the queue keep JMS properties (IBM MQ: TARGCLIENT(JMS) and PROPCTL)");
      }
    }
  }

  /** Rolls back as the bridge does, by closing a connection with a transaction open. */
  private void checkOrder() throws JMSException, RouteException, InterruptedException {
    try (Scratch scratch = new Scratch()) {
      scratch.send(1, MESSAGES, Map.of());
      scratch.receive(MESSAGES / 4, RECEIVE_MS);
    }
    Thread.sleep(config.timing().settle().toMillis());
    try (Scratch scratch = new Scratch()) {
      List<Integer> order = scratch.receive(MESSAGES, RECEIVE_MS);
      scratch.session.commit();
      if (order.equals(IntStream.rangeClosed(1, MESSAGES).boxed().toList())) {
        ok("rollback order", "the messages of a closed connection come first again");
      } else {
        unsafe(
            "rollback order",
            "messages 1 to " + MESSAGES + " came back as " + order,
            NO_DELAY + ", sort the queue by arrival, or raise settle_ms");
      }
    }
  }

  /** The shortest wait counts, since a busy machine can make any single one long. */
  private void checkRedelivery() throws JMSException, RouteException {
    int index = MESSAGES + 1;
    try (Scratch scratch = new Scratch()) {
      scratch.send(index, 1, Map.of());
      scratch.first(index);
      long delayMs = RECEIVE_MS;
      int returned = 0;
      while (returned < ROLLBACKS) {
        scratch.session.rollback();
        long started = System.nanoTime();
        if (scratch.find(index) == null) {
          break;
        }
        delayMs = Math.min(delayMs, TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - started));
        returned++;
      }
      scratch.session.commit();
      if (delayMs <= DELAY_MS_MAX) {
        ok("redelivery delay", "a message came back after " + delayMs + " ms");
      } else {
        unsafe(
            "redelivery delay", "a message stayed away for at least " + delayMs + " ms", NO_DELAY);
      }
      if (returned == ROLLBACKS) {
        ok("redelivery limit", "a message came back after each of " + ROLLBACKS + " rollbacks");
      } else {
        unsafe(
            "redelivery limit",
            "a message did not come back within %d ms of rollback %d"
                .formatted(RECEIVE_MS, returned + 1),
            NO_LIMIT + ", and delete the message from the broker's dead letter queue");
      }
    }
  }

  private void checkClientIds(Path file) throws JMSException, RouteException, InterruptedException {
    boolean refused = new ClientIdProbe(broker, file).isRefused();
    List<String> unfenced =
        config.routes().stream()
            .filter(route -> route.lock() != null && route.lock().fenceQueue() == null)
            .map(Route::name)
            .toList();
    String accepted = "a second process can use a client id that is in use";
    if (refused) {
      ok("client ids", "a second process cannot use a client id that is in use");
    } else if (unfenced.isEmpty()) {
      ok("client ids", accepted + ", but every route with a lock has a fence");
    } else {
      unsafe("client ids", accepted, "set fence_queue for " + String.join(", ", unfenced));
    }
  }

  private void ok(String subject, String finding) {
    out.println("ok: " + subject + ": " + finding);
  }

  private void unsafe(String subject, String finding, String remedy) {
    safe = false;
    out.println("UNSAFE: " + subject + ": " + finding + "; " + remedy);
  }

  /** A connection with a transacted session on the scratch queue. */
  private final class Scratch implements AutoCloseable {
    final Connection connection = broker.connect(null);
    final Session session;
    final Queue queue;
    private MessageConsumer consumer;

    Scratch() throws JMSException, RouteException {
      try {
        connection.start();
        session = connection.createSession(true, Session.SESSION_TRANSACTED);
        queue = broker.queue(session, arguments.scratchQueue());
      } catch (JMSException | RouteException | RuntimeException e) {
        broker.close(connection);
        throw e;
      }
    }

    void send(int first, int count, Map<String, Object> properties) throws JMSException {
      MessageProducer producer = session.createProducer(queue);
      producer.setDeliveryMode(DeliveryMode.PERSISTENT);
      for (int index = first; index < first + count; index++) {
        Message message = session.createTextMessage("a test message of ordo-jms-bridge --check");
        message.setStringProperty(RUN, run);
        message.setIntProperty(INDEX, index);
        for (Map.Entry<String, Object> property : properties.entrySet()) {
          message.setObjectProperty(property.getKey(), property.getValue());
        }
        producer.send(message);
      }
      session.commit();
    }

    /** The first delivery of a message. */
    Message first(int index) throws JMSException, RouteException {
      Message message = find(index);
      if (message == null) {
        throw new RouteException(
            "a message sent to %s did not arrive; the queue must keep properties, and have no expiry and no other consumer"
                .formatted(arguments.scratchQueue()));
      }
      return message;
    }

    /** Passes over messages of an earlier step that come late. Null if it does not arrive. */
    Message find(int index) throws JMSException {
      Message message = next(RECEIVE_MS);
      for (int passed = 0; passed <= MESSAGES && message != null; passed++) {
        if (message.getIntProperty(INDEX) == index) {
          return message;
        }
        message = next(RECEIVE_MS);
      }
      return null;
    }

    /** The indexes of up to {@code count} messages. */
    List<Integer> receive(int count, long waitMs) throws JMSException {
      List<Integer> indexes = new ArrayList<>();
      while (indexes.size() < count) {
        Message message = next(waitMs);
        if (message == null) {
          break;
        }
        indexes.add(message.getIntProperty(INDEX));
      }
      return indexes;
    }

    private Message next(long waitMs) throws JMSException {
      if (consumer == null) {
        consumer = session.createConsumer(queue, RUN + " = '" + run + "'");
      }
      return consumer.receive(waitMs);
    }

    @Override
    public void close() {
      broker.close(connection);
    }
  }
}
