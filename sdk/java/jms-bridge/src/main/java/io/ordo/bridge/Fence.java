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
import java.util.List;
import java.util.Objects;

/**
 * Makes a route exclusive at the broker without client ids. A connection receives the route's token
 * and never commits, so the broker offers it again only when it takes back that connection's other
 * messages too.
 *
 * <p>A token in use is invisible. A marker that nobody consumes shows that it was created.
 */
final class Fence {
  private static final String PROPERTY = "OrdoFence";
  private static final String TOKEN = "token";
  private static final String MARKER = "marker";
  private static final long RECEIVE_MS = 2_000;

  private final Route route;
  private final String queueName;
  private final Connection connection;
  private final Session session;
  private final Queue queue;
  private MessageConsumer tokens;
  private String tokenId;

  Fence(Broker broker, Connection connection, Route route) throws JMSException, RouteException {
    this.route = route;
    this.connection = connection;
    queueName = route.lock().fenceQueue();
    session = connection.createSession(true, Session.SESSION_TRANSACTED);
    queue = broker.queue(session, queueName);
  }

  /** Returns false if the token was created before. */
  boolean create() throws JMSException {
    if (exists(MARKER) || exists(TOKEN)) {
      return false;
    }
    MessageProducer producer = session.createProducer(queue);
    producer.setDeliveryMode(DeliveryMode.PERSISTENT);
    for (String part : List.of(TOKEN, MARKER)) {
      Message message = session.createTextMessage(part);
      message.setStringProperty(PROPERTY, value(part));
      producer.send(message);
    }
    session.commit();
    return true;
  }

  /** Holds the token until the connection closes, or the broker takes it back. */
  void take() throws JMSException, RouteException {
    tokens = session.createConsumer(queue, selector(TOKEN));
    Message token = tokens.receive(RECEIVE_MS);
    if (token == null) {
      throw new RouteException(
          exists(MARKER)
              ? "the fence's token is not on %s: another bridge's connection still has it, or it is in the broker's dead letter queue"
                  .formatted(queueName)
              : "the fence's token is missing from " + queueName + "; run the init command");
    }
    tokenId = token.getJMSMessageID();
  }

  /** Like {@link #take()}, and keeps the token until the activation's messages are given back. */
  void take(Activation activation) throws JMSException, RouteException {
    take();
    activation.closeSessionsFirst();
  }

  /** With a second token, a second bridge could pass the fence. */
  void checkSingle() throws JMSException, RouteException {
    expectNoToken(tokens);
  }

  /**
   * Ends the activation when the token is lost. A broker that has rolled back its transaction or
   * ended its session either fails that session's next call, or offers the token again. A second
   * session waits for it too, since the first may never hear from the broker again.
   */
  void watch(Activation activation) throws JMSException {
    Session spare = connection.createSession(true, Session.SESSION_TRANSACTED);
    for (MessageConsumer consumer : List.of(tokens, spare.createConsumer(queue, selector(TOKEN)))) {
      Thread thread =
          new Thread(() -> watch(activation, consumer), "ordo-bridge-" + route.name() + "-fence");
      thread.setDaemon(true);
      thread.start();
    }
  }

  private void watch(Activation activation, MessageConsumer consumer) {
    try {
      while (!activation.hasEnded()) {
        expectNoToken(consumer);
      }
    } catch (RouteException e) {
      activation.end(e.getMessage());
    } catch (JMSException | RuntimeException e) {
      var _ = activation.fail("the fence's token on " + queueName + " may be lost", e);
    }
  }

  private void expectNoToken(MessageConsumer consumer) throws JMSException, RouteException {
    Message token = consumer.receive(Activation.POLL_MS);
    if (token != null) {
      throw new RouteException(
          Objects.equals(token.getJMSMessageID(), tokenId)
              ? "the broker has taken back the fence's token on " + queueName
              : "more than one token is on %s; stop the bridges, empty the queue and run the init command"
                  .formatted(queueName));
    }
  }

  private boolean exists(String part) throws JMSException {
    QueueBrowser browser = session.createBrowser(queue, selector(part));
    try {
      return browser.getEnumeration().hasMoreElements();
    } finally {
      browser.close();
    }
  }

  private String selector(String part) {
    return PROPERTY + " = '" + value(part) + "'";
  }

  private String value(String part) {
    return part + " " + route.name();
  }
}
