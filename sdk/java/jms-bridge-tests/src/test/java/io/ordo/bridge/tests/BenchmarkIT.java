package io.ordo.bridge.tests;

import static org.assertj.core.api.Assertions.assertThat;

import io.ordo.bridge.tests.support.Bridge;
import io.ordo.bridge.tests.support.Broker;
import io.ordo.bridge.tests.support.EachProvider;
import io.ordo.bridge.tests.support.Provider;
import io.ordo.bridge.tests.support.Rig;
import io.ordo.bridge.tests.support.Workspace;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.UUID;
import javax.jms.Connection;
import javax.jms.JMSException;
import javax.jms.Message;
import javax.jms.MessageConsumer;
import javax.jms.MessageProducer;
import javax.jms.Session;
import javax.jms.TextMessage;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.junit.jupiter.api.parallel.Isolated;

/**
 * The bridge's throughput in each direction, beside that of a plain JMS client that makes the same
 * transactions. Three Ordo nodes run on the same machine. The system properties {@code messages}
 * and {@code rounds} set the size; one more round comes first, to warm up.
 */
@Tag("bench")
@Isolated
@Execution(ExecutionMode.SAME_THREAD)
class BenchmarkIT {
  private static final int MESSAGES = Integer.getInteger("messages", 200_000);
  private static final int ROUNDS = Integer.getInteger("rounds", 3);
  private static final int INTERFACES = Integer.getInteger("interfaces", 10);
  private static final String PAYLOAD = "x".repeat(1024);

  /** The first messages of each run warm it up, and are not measured. */
  private static final int WARM_UP = MESSAGES / 4;

  private record Run(double perSecond, int batch) {}

  @EachProvider
  void bridgeBesideTheBrokerAlone(Provider provider) throws Exception {
    try (var rig = new Rig(provider, 3)) {
      rig.withoutSpy();
      for (int number = 0; number < INTERFACES; number++) {
        rig.cluster.run("interface", "create", "ward/" + number);
      }
      String receive = ReceiveIT.route("in", "interface_property = 'target'");
      String send = SendIT.route("out", "interface = 'ward/*'");
      rig.configure(receive + send);
      rig.command("init").succeed();
      // Like the plain client, the bridges keep their compiled code from round to round.
      rig.configure(receive);
      Bridge receiver = rig.startBridge();
      rig.configure(send);
      Bridge sender = rig.startBridge();
      for (int round = 0; round <= ROUNDS; round++) {
        String name = provider + (round == 0 ? ", warm-up" : ", round " + round);
        // A destination cannot be paused, so its bridge is frozen until there is a backlog.
        sender.process().freeze();
        rig.cluster.run("interface", "pause", "--prefix=ward/");
        fill(rig, "in");
        rig.cluster.run("interface", "resume", "--prefix=ward/");
        Run received = measure(receiver, "in", (long) round * MESSAGES);
        fill(rig, "alone");
        report(name + ", queue to interface", received, receiveAlone(rig, received.batch()));

        sender.process().thaw();
        Run sent = measure(sender, "out", (long) round * MESSAGES);
        verify(rig, round);
        report(name + ", destination to queue", sent, sendAlone(rig, sent.batch()));
        rig.broker.receive("alone", MESSAGES);
      }
    }
  }

  private static void fill(Rig rig, String queue) throws JMSException {
    rig.broker.send(
        queue,
        MESSAGES,
        (session, index) -> {
          Message message = session.createTextMessage(PAYLOAD);
          message.setStringProperty("target", "ward/" + index % INTERFACES);
          return message;
        });
  }

  private static Run measure(Bridge bridge, String name, long before) throws Exception {
    long first = awaitMessages(bridge, name, before + WARM_UP);
    long start = System.nanoTime();
    long transactions = bridge.metric(name, "transactions_total");
    long measured = awaitMessages(bridge, name, before + MESSAGES) - first;
    double perSecond = perSecond(measured, start);
    transactions = bridge.metric(name, "transactions_total") - transactions;
    assertThat(transactions).as("transactions after the warm-up").isPositive();
    return new Run(perSecond, (int) Math.round((double) measured / transactions));
  }

  /** Polls at a short, fixed interval, which bounds the error of the measured time. */
  private static long awaitMessages(Bridge bridge, String route, long atLeast) throws Exception {
    long deadline = System.nanoTime() + 5 * Workspace.PATIENCE.toNanos();
    long messages;
    while ((messages = bridge.metric(route, "messages_total")) < atLeast) {
      assertThat(deadline - System.nanoTime()).as("time left for %s", route).isPositive();
      Thread.sleep(50);
    }
    return messages;
  }

  private static void verify(Rig rig, int round) throws Exception {
    Map<String, Long> last = new HashMap<>();
    for (Message message : rig.broker.receive("out", MESSAGES)) {
      long sequence = message.getLongProperty("OrdoSequence");
      Long previous = last.put(message.getStringProperty("JMSXGroupID"), sequence);
      if (previous != null) {
        assertThat(sequence).isEqualTo(previous + 1);
      }
    }
    assertThat(last.values().stream().mapToLong(Long::longValue).sum())
        .isEqualTo((round + 1L) * MESSAGES);
  }

  private static double receiveAlone(Rig rig, int batch) throws Exception {
    try (Connection connection = rig.broker.connect()) {
      Session session = Broker.transacted(connection);
      MessageConsumer consumer = session.createConsumer(session.createQueue("alone"));
      long start = 0;
      for (int count = 1; count <= MESSAGES; count++) {
        ((TextMessage) rig.broker.next(consumer, "a message")).getText();
        if (count % batch == 0 || count == MESSAGES) {
          session.commit();
        }
        if (count == WARM_UP) {
          start = System.nanoTime();
        }
      }
      return perSecond(MESSAGES - WARM_UP, start);
    }
  }

  /** Sends messages with the bridge's properties, and replaces a position in each transaction. */
  private static double sendAlone(Rig rig, int batch) throws Exception {
    rig.broker.send("alone.state", List.of("position"));
    double perSecond;
    try (Connection connection = rig.broker.connect()) {
      Session session = Broker.transacted(connection);
      MessageProducer producer = session.createProducer(session.createQueue("alone"));
      MessageProducer newState = session.createProducer(session.createQueue("alone.state"));
      MessageConsumer oldState = session.createConsumer(session.createQueue("alone.state"));
      long start = 0;
      for (int count = 1; count <= MESSAGES; count++) {
        String name = "ward/" + count % INTERFACES;
        Message message = session.createTextMessage(PAYLOAD);
        for (String property : List.of("target", "JMSXGroupID", "OrdoInterface")) {
          message.setStringProperty(property, name);
        }
        message.setLongProperty("OrdoSequence", count);
        message.setLongProperty("OrdoOrigin", count);
        message.setIntProperty("OrdoIncarnation", 1);
        message.setStringProperty("OrdoMessageId", new UUID(0, count).toString());
        producer.send(message);
        if (count % batch == 0 || count == MESSAGES) {
          rig.broker.next(oldState, "the position");
          newState.send(session.createTextMessage("position"));
          session.commit();
        }
        if (count == WARM_UP) {
          start = System.nanoTime();
        }
      }
      perSecond = perSecond(MESSAGES - WARM_UP, start);
    }
    rig.broker.receive("alone.state", 1);
    return perSecond;
  }

  private static double perSecond(long messages, long startNanos) {
    return messages * 1e9 / (System.nanoTime() - startNanos);
  }

  private static void report(String name, Run bridge, double alone) {
    System.out.printf(
        Locale.ROOT,
        "%s: bridge %,.0f/s, broker alone %,.0f/s, ratio %.2f, %d messages per transaction%n",
        name,
        bridge.perSecond(),
        alone,
        bridge.perSecond() / alone,
        bridge.batch());
  }
}
