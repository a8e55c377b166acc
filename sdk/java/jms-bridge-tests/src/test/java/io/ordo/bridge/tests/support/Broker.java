package io.ordo.bridge.tests.support;

import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import javax.jms.Connection;
import javax.jms.ConnectionFactory;
import javax.jms.JMSException;
import javax.jms.Message;
import javax.jms.MessageConsumer;
import javax.jms.MessageProducer;
import javax.jms.Session;
import javax.jms.TextMessage;

/** A broker in a process of its own, and what JMS applications do with it. */
public final class Broker {
  static final String USER = "bridge";
  public static final String PASSWORD = "correct-horse";

  private static final int TRANSACTION_MESSAGES = 500;

  private final Workspace workspace;
  private final Provider provider;
  private volatile String address = freeAddress();
  private volatile ConnectionFactory factory;
  private volatile Child process;

  /** Builds the message with an index. */
  public interface Messages {
    Message create(Session session, int index) throws JMSException;
  }

  /** Starts the broker, without waiting for it. */
  Broker(Workspace workspace, Provider provider) throws IOException {
    this.workspace = workspace;
    this.provider = provider;
    launch();
  }

  public static String freeAddress() throws IOException {
    return "127.0.0.1:" + Workspace.freePort();
  }

  private void launch() throws IOException {
    factory = provider.connectionFactory(address);
    var arguments = List.of(address, workspace.path("broker").toString(), USER, PASSWORD);
    process =
        workspace.startJava("broker", provider.brokerClassPath(), provider.brokerMain(), arguments);
  }

  void awaitReady() throws Exception {
    workspace.until("the broker is ready", process::hasPrinted);
  }

  public String address() {
    return address;
  }

  public void kill() {
    process.kill();
  }

  /** Makes Artemis roll back the sessions that consume a queue, without telling them. */
  public void rollBack(String queue) throws IOException {
    process.writeLine(queue);
  }

  /** Starts a killed broker with the same address and data. */
  public void restart() throws Exception {
    launch();
    awaitReady();
  }

  /** Kills the broker, and starts a backup that shares its data at another address. */
  public void failOverTo(String backup) throws Exception {
    kill();
    address = backup;
    restart();
  }

  /** Opens a started connection. */
  public Connection connect() throws JMSException {
    Connection connection = factory.createConnection(USER, PASSWORD);
    connection.start();
    return connection;
  }

  public Connection connectAs(String clientId) throws JMSException {
    Connection connection = factory.createConnection(USER, PASSWORD);
    connection.setClientID(clientId);
    return connection;
  }

  public static Session transacted(Connection connection) throws JMSException {
    return connection.createSession(true, Session.SESSION_TRANSACTED);
  }

  /** Sends persistent messages. */
  public void send(String queue, int count, Messages messages) throws JMSException {
    try (Connection connection = connect()) {
      Session session = transacted(connection);
      MessageProducer producer = session.createProducer(session.createQueue(queue));
      for (int index = 0; index < count; index++) {
        producer.send(messages.create(session, index));
        if ((index + 1) % TRANSACTION_MESSAGES == 0) {
          session.commit();
        }
      }
      session.commit();
    }
  }

  public void send(String queue, List<String> texts) throws JMSException {
    send(queue, texts.size(), (session, index) -> session.createTextMessage(texts.get(index)));
  }

  /** Waits for messages, and removes them from the queue. */
  public List<Message> receive(String queue, int count) throws Exception {
    List<Message> messages = new ArrayList<>();
    try (Connection connection = connect()) {
      Session session = transacted(connection);
      MessageConsumer consumer = session.createConsumer(session.createQueue(queue));
      while (messages.size() < count) {
        messages.add(next(consumer, "message " + (messages.size() + 1) + " on " + queue));
        if (messages.size() % TRANSACTION_MESSAGES == 0) {
          session.commit();
        }
      }
      session.commit();
    }
    return messages;
  }

  /** Removes all that a queue has now. A marker at its end makes a time-out unnecessary. */
  public List<Message> drain(String queue) throws Exception {
    send(
        queue,
        1,
        (session, index) -> {
          Message marker = session.createMessage();
          marker.setBooleanProperty("endOfTest", true);
          return marker;
        });
    List<Message> messages = new ArrayList<>();
    try (Connection connection = connect()) {
      Session session = transacted(connection);
      MessageConsumer consumer = session.createConsumer(session.createQueue(queue));
      while (true) {
        Message message = next(consumer, "the end of " + queue);
        if (message.propertyExists("endOfTest")) {
          session.commit();
          return messages;
        }
        messages.add(message);
      }
    }
  }

  public Message next(MessageConsumer consumer, String what) throws Exception {
    Message message = consumer.receive(Workspace.PATIENCE.toMillis());
    if (message == null) {
      throw new AssertionError("timed out waiting for " + what + workspace.logs());
    }
    return message;
  }

  public static List<String> texts(List<Message> messages) throws JMSException {
    List<String> texts = new ArrayList<>();
    for (Message message : messages) {
      texts.add(((TextMessage) message).getText());
    }
    return texts;
  }

  /** The value of a property in each message. */
  public static List<Object> property(List<Message> messages, String name) throws JMSException {
    List<Object> values = new ArrayList<>();
    for (Message message : messages) {
      values.add(message.getObjectProperty(name));
    }
    return values;
  }
}
