package io.ordo.examples.diagnostics;

import jakarta.jms.ConnectionFactory;
import jakarta.jms.JMSConsumer;
import jakarta.jms.JMSContext;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import java.time.Duration;
import java.util.stream.IntStream;

/** The wards and the laboratory: JMS applications that know nothing about Ordo. */
public final class Hospital {
  /** The number of orders that the wards send. */
  public static final int ORDERS = 200;

  private static final Duration ARRIVAL_MAX = Duration.ofMinutes(2);

  private final ConnectionFactory broker;

  public Hospital(ConnectionFactory broker) {
    this.broker = broker;
  }

  /** Sends the orders to the queue "orders". Some have no patient. */
  public void sendOrders() {
    try (JMSContext jms = broker.createContext(JMSContext.SESSION_TRANSACTED)) {
      for (int number = 1; number <= ORDERS; number++) {
        var producer = jms.createProducer();
        if (hasPatient(number)) {
          producer.setProperty("JMSXGroupID", patient(number)); // Becomes the message's key.
        }
        producer.send(jms.createQueue("orders"), order(number));
      }
      jms.commit();
    }
  }

  /**
   * Takes the valid orders from the queue "laboratory", and returns their number.
   *
   * @throws IllegalStateException if one is missing, out of order or not processed
   */
  public int receiveOrders() throws JMSException {
    int[] valid = IntStream.rangeClosed(1, ORDERS).filter(Hospital::hasPatient).toArray();
    try (JMSContext jms = broker.createContext();
        JMSConsumer laboratory = jms.createConsumer(jms.createQueue("laboratory"))) {
      for (int number : valid) {
        Message message = laboratory.receive(ARRIVAL_MAX.toMillis());
        if (message == null) {
          throw new IllegalStateException("order " + number + " did not arrive");
        }
        check(number, message.getBody(String.class), message.getStringProperty("bench"));
      }
    }
    return valid.length;
  }

  /** Throws an {@link IllegalStateException} if the laboratory's queue has another message. */
  public void checkNothingIsLeft() throws JMSException {
    try (JMSContext jms = broker.createContext()) {
      if (jms.createBrowser(jms.createQueue("laboratory")).getEnumeration().hasMoreElements()) {
        throw new IllegalStateException("the laboratory got more messages than were sent");
      }
    }
  }

  static void check(int number, String text, String bench) {
    if (!text.startsWith(order(number))) {
      throw new IllegalStateException("another message arrived in place of order " + number);
    }
    if (!text.equals(order(number) + "NTE|1||insurance checked\r")) {
      throw new IllegalStateException("order " + number + " was not enriched once");
    }
    if (!(isBloodCount(number) ? "hematology" : "chemistry").equals(bench)) {
      throw new IllegalStateException("order " + number + " went to the bench " + bench);
    }
  }

  static String order(int number) {
    return "MSH|^~\\&|HIS|WARD|LIS|LAB|20260101120000||ORM^O01|%d|P|2.5\r".formatted(number)
        + (hasPatient(number) ? "PID|1||%s\r".formatted(patient(number)) : "")
        + "ORC|NW|%d\r".formatted(number)
        + "OBR|1|%d||%s\r".formatted(number, isBloodCount(number) ? "CBC" : "GLU");
  }

  private static String patient(int number) {
    return String.valueOf(1000 + number % 17);
  }

  private static boolean hasPatient(int number) {
    return number % 50 != 25;
  }

  private static boolean isBloodCount(int number) {
    return number % 3 == 0;
  }
}
