package io.ordo.bridge;

import jakarta.jms.Connection;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.Queue;
import jakarta.jms.Session;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import org.apache.activemq.broker.BrokerService;
import org.apache.activemq.broker.region.Subscription;
import org.apache.activemq.command.ActiveMQQueue;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/** ActiveMQ Classic in memory. It speaks javax.jms, so every call goes through the adapter. */
final class EmbeddedBroker implements BeforeAllCallback, AfterAllCallback {
  private final Broker broker = new Broker(Configs.with(Configs.STAGE).broker(), List.of());
  private final List<Connection> connections = new ArrayList<>();
  private BrokerService service;
  private Session session;

  @Override
  public void beforeAll(ExtensionContext context) throws Exception {
    service = new BrokerService();
    service.setBrokerName("unit");
    service.setPersistent(false);
    service.setUseJmx(false);
    service.setUseShutdownHook(false);
    service.setAdvisorySupport(false);
    service.start();
    session = connect(null).createSession(false, Session.AUTO_ACKNOWLEDGE);
  }

  @Override
  public void afterAll(ExtensionContext context) throws Exception {
    connections.forEach(broker::close);
    service.stop();
    service.waitUntilStopped();
  }

  Broker broker() {
    return broker;
  }

  Session session() {
    return session;
  }

  Connection connect(String clientId) throws JMSException, RouteException {
    Connection connection = broker.connect(clientId);
    connections.add(connection);
    connection.start();
    return connection;
  }

  Queue newQueue() throws JMSException {
    return session.createQueue(UUID.randomUUID().toString());
  }

  /** Takes back the messages of a queue's oldest consumer, which is not told. */
  void dropFirstConsumer(String queue) throws Exception {
    Subscription first =
        service.getDestination(new ActiveMQQueue(queue)).getConsumers().stream()
            .filter(consumer -> !consumer.isBrowser())
            .min(
                Comparator.comparingLong(it -> it.getConsumerInfo().getConsumerId().getSessionId()))
            .orElseThrow();
    service.getBroker().removeConsumer(first.getContext(), first.getConsumerInfo());
  }

  /** The message as a consumer gets it. */
  Message deliver(Message message) throws JMSException {
    Queue queue = newQueue();
    session.createProducer(queue).send(message);
    return take(queue, null);
  }

  Message take(Queue queue, String selector) throws JMSException {
    try (MessageConsumer consumer = session.createConsumer(queue, selector)) {
      return Objects.requireNonNull(consumer.receive(60_000), "no message arrived");
    }
  }
}
