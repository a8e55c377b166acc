package io.ordo.bridge.tests;

import static io.ordo.bridge.tests.support.Broker.property;
import static io.ordo.bridge.tests.support.Broker.texts;
import static io.ordo.bridge.tests.support.Rig.numbers;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import com.fasterxml.jackson.databind.JsonNode;
import io.ordo.bridge.tests.support.Bridge;
import io.ordo.bridge.tests.support.Broker;
import io.ordo.bridge.tests.support.EachProvider;
import io.ordo.bridge.tests.support.Provider;
import io.ordo.bridge.tests.support.Rig;
import io.ordo.bridge.tests.support.Spy;
import io.ordo.bridge.tests.support.Spy.Point;
import io.ordo.bridge.tests.support.Tripwire;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import javax.jms.Connection;
import javax.jms.JMSException;
import javax.jms.MapMessage;
import javax.jms.Message;
import javax.jms.MessageConsumer;
import javax.jms.ObjectMessage;
import javax.jms.Session;
import org.junit.jupiter.api.extension.RegisterExtension;

/** From a queue to an interface. */
class ReceiveIT {
  @RegisterExtension static final SharedBridge SHARED = new SharedBridge();

  /** Creates the interfaces of these tests, and returns their routes. */
  static String prepare(Rig rig) throws Exception {
    rig.cluster.apply(
        """
        interface = [
          { name = 'mapping' },
          { name = 'ids' },
          { name = 'hl7' },
          { name = 'correlated' },
          { name = 'to/a' },
          { name = 'to/b' },
          { name = 'redelivered' },
          { name = 'small', dedup_messages = 10 },
          { name = 'full', backlog = 5, window = 5 },
          { name = 'refused', payload_max = '1KiB' },
          { name = 'objects' },
          { name = 'uncertain' },
        ]
        """);
    // The queues have these messages before the bridge starts.
    rig.broker.send("small", numbers(1, 60));
    rig.broker.send("redelivered", numbers(1, 3));
    try (Connection connection = rig.broker.connect()) {
      Session session = Broker.transacted(connection);
      MessageConsumer consumer = session.createConsumer(session.createQueue("redelivered"));
      rig.broker.next(consumer, "the first delivery");
      session.rollback();
      assertThat(rig.broker.next(consumer, "the redelivery").getJMSRedelivered()).isTrue();
    }
    var routes = new StringBuilder();
    for (String name :
        "mapping redelivered small full refused objects uncertain missing".split(" ", -1)) {
      routes.append(route(name, "interface = '" + name + "'"));
    }
    routes.append(route("hl7", "interface = 'hl7'\nid_property = 'JMSType'"));
    routes.append(route("ids", "interface = 'ids'\nid_property = 'orderId'"));
    routes.append(
        route("correlated", "interface = 'correlated'\nid_property = 'JMSCorrelationID'"));
    routes.append(SendIT.route("correlated.out", "interface = 'correlated'"));
    routes.append(route("routed", "interface_property = 'target'\ninterface_prefix = 'to/'"));
    return routes.toString();
  }

  static String route(String name, String settings) {
    return "[[receive]]\nname = '%1$s'\nqueue = '%1$s'\nerror_queue = '%1$s.errors'\n%2$s\n"
        .formatted(name, settings);
  }

  /** Sends text messages that each have a value for a property, or none for an empty string. */
  private static void sendWith(Rig rig, String queue, String property, String... values)
      throws JMSException {
    rig.broker.send(
        queue,
        values.length,
        (session, index) -> {
          Message message = session.createTextMessage(Integer.toString(index + 1));
          if (!values[index].isEmpty()) {
            message.setStringProperty(property, values[index]);
          }
          return message;
        });
  }

  @EachProvider
  void idKeyAndHeadersComeFromTheMessage(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    List<Message> sent = new ArrayList<>();
    rig.broker.send(
        "mapping",
        1,
        (session, index) -> {
          Message message = session.createTextMessage("Größe 検査");
          message.setStringProperty("JMSXGroupID", "patient-7");
          message.setStringProperty("ward", "north");
          message.setIntProperty("bed", 12);
          message.setJMSCorrelationID("order-1");
          sent.add(message);
          return message;
        });

    JsonNode delivery = rig.cluster.consume("mapping", 1).get(0);
    UUID id = UUID.nameUUIDFromBytes(sent.get(0).getJMSMessageID().getBytes(UTF_8));
    assertThat(delivery.path("message_id").asText()).isEqualTo(id.toString());
    assertThat(delivery.path("payload").asText()).isEqualTo("Größe 検査");
    assertThat(delivery.path("key").asText()).isEqualTo("patient-7");
    JsonNode headers = delivery.path("headers");
    assertThat(headers.path("ward").asText()).isEqualTo("north");
    assertThat(headers.path("bed").asText()).isEqualTo("12");
    assertThat(headers.path("JMSCorrelationID").asText()).isEqualTo("order-1");
    // A header that changed with each delivery would make a redelivered message a different one.
    assertThat(headers.fieldNames())
        .toIterable()
        .containsOnly(
            "ward", "bed", "JMSCorrelationID", "JMSPropertyTypes", "JMSBody", "JMSExtras");
  }

  @EachProvider
  void anIdPropertyDeduplicatesAndIsRequired(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    sendWith(rig, "ids", "orderId", "a");
    sendWith(rig, "ids", "orderId", "a", "", "b");

    assertThat(rig.cluster.consumePayloads("ids", 2)).containsExactly("1", "3");
    assertThat(property(rig.broker.receive("ids.errors", 1), "OrdoError"))
        .containsExactly("MISSING_ID");
    SHARED.bridge(provider).awaitMetric("ids", "duplicates_total", 1);
  }

  @EachProvider
  void hl7TextThatOrdoHasInUtf8StaysADuplicate(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    String order = "MSH|^~\\&" + "|".repeat(16) + "%s\rPID|Müller";
    List<String> msh18 = List.of("8859/1", "8859/5", "", "8859/5");
    // These bytes are what earlier versions made of the first two texts.
    rig.broker.send(
        "hl7",
        2,
        (session, index) -> {
          var message = session.createBytesMessage();
          message.writeBytes(order.formatted(msh18.get(index)).getBytes(UTF_8));
          message.setJMSType("id" + index);
          return message;
        });
    rig.cluster.consume("hl7", 2);
    rig.broker.send(
        "hl7",
        4,
        (session, index) -> {
          Message message = session.createTextMessage(order.formatted(msh18.get(index)));
          message.setJMSType("id" + index);
          return message;
        });

    Message refused = rig.broker.receive("hl7.errors", 1).get(0);
    assertThat(refused.getJMSType()).isEqualTo("id3");
    assertThat(refused.getStringProperty("OrdoError")).isEqualTo("ENCODING");
    assertThat(rig.cluster.lastSequence("hl7")).isEqualTo(3);
  }

  @EachProvider
  void aCorrelationIdOfBytesIsKeptAndIdentifiesAMessage(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    // Classic itself keeps only bytes that are UTF-8.
    byte[] id = {1, 0, (byte) (provider == Provider.CLASSIC ? 100 : 200)};
    List<Message> sent = new ArrayList<>();
    rig.broker.send(
        "correlated",
        2,
        (session, index) -> {
          Message message =
              index == 0 ? session.createTextMessage("a") : session.createMapMessage();
          message.setJMSCorrelationIDAsBytes(id);
          sent.add(message);
          return message;
        });

    for (int index = 0; index < 2; index++) {
      String queue = index == 0 ? "correlated.out" : "correlated.errors";
      Message message = rig.broker.receive(queue, 1).get(0);
      assertThat(message.getJMSCorrelationIDAsBytes()).isEqualTo(id);
      assertThat(message.getStringProperty("OrdoOriginalMessageId"))
          .isEqualTo(sent.get(index).getJMSMessageID());
    }
  }

  @EachProvider
  void aPropertySelectsTheInterface(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    sendWith(rig, "routed", "target", "a", "b", "unknown", "not a name", "", "a");

    assertThat(rig.cluster.consumePayloads("to/a", 2)).containsExactly("1", "6");
    assertThat(rig.cluster.consumePayloads("to/b", 1)).containsExactly("2");
    assertThat(texts(rig.broker.receive("routed.errors", 3)))
        .containsExactlyInAnyOrder("3", "4", "5");
  }

  @EachProvider
  void aRedeliveredMessageThatOrdoNeverSawIsAccepted(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    assertThat(rig.cluster.consumePayloads("redelivered", 3)).isEqualTo(numbers(1, 3));
  }

  @EachProvider
  void aTransactionHoldsAtMostHalfOfTheDeduplicationWindow(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    assertThat(rig.cluster.consumePayloads("small", 60)).isEqualTo(numbers(1, 60));

    Spy spy = rig.spy("small");
    spy.await("commit", 12);
    int received = 0;
    for (Spy.Event event : spy.events()) {
      received = event.kind().equals("receive") ? received + 1 : 0;
      assertThat(received).isLessThanOrEqualTo(5);
    }
  }

  @EachProvider
  void backPressureWaitsWithoutARollback(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    rig.broker.send("full", numbers(1, 40));
    SHARED.bridge(provider).awaitMetric("full", "waiting_seconds", 2);
    assertThat(rig.cluster.lastSequence("full")).isLessThan(40);

    assertThat(rig.cluster.consumePayloads("full", 40)).isEqualTo(numbers(1, 40));
    assertThat(rig.broker.drain("full.errors")).isEmpty();
    // Closing a consumer also rolls back. Only the end of a grant justifies either.
    long grants = rig.cluster.destination("jms-bridge/full").required("epoch").asLong();
    assertThat(rig.spy("full").count("open")).isBetween(1L, grants);
    assertThat(rig.spy("full").count("rollback")).isLessThan(grants);
  }

  @EachProvider
  void aMessageThatIsRefusedForGoodGoesToTheErrorQueue(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    String large = "confidential ".repeat(100);
    rig.broker.send("refused", List.of("before", large, "after"));

    assertThat(rig.cluster.consumePayloads("refused", 2)).containsExactly("before", "after");
    List<Message> errors = rig.broker.receive("refused.errors", 1);
    assertThat(texts(errors)).containsExactly(large);
    assertThat(property(errors, "OrdoError")).containsExactly("TOO_LARGE");
    assertThat(property(errors, "OrdoRoute")).containsExactly("refused");
    assertThat(errors.get(0).getStringProperty("OrdoOriginalMessageId")).startsWith("ID:");
    assertThat(rig.workspace.logs()).doesNotContain("confidential");

    String reason = "route refused moved messages to the error queue refused.errors: TOO_LARGE (1)";
    rig.cluster.awaitCheckpoint("jms-bridge/refused", 1);
    assertThat(rig.cluster.run("status", "--prefix=jms-bridge/refused")).contains(reason);
    assertThat(rig.cluster.run("dlq", "show", "jms-bridge/refused", "1"))
        .doesNotContain("confidential");
  }

  @EachProvider
  void anObjectMessageReachesTheErrorQueueWithoutBeingDeserialized(Provider provider)
      throws Exception {
    Rig rig = SHARED.rig(provider);
    Path trace = rig.workspace.path("deserialized");
    rig.broker.send(
        "objects",
        3,
        (session, index) ->
            switch (index) {
              case 0 -> session.createObjectMessage(new Tripwire(trace));
              case 1 -> {
                MapMessage map = session.createMapMessage();
                map.setInt("bed", 12);
                yield map;
              }
              default -> session.createTextMessage("after");
            });

    assertThat(rig.cluster.consumePayloads("objects", 1)).containsExactly("after");
    List<Message> errors = rig.broker.receive("objects.errors", 2);
    assertThat(property(errors, "OrdoError")).containsOnly("UNSUPPORTED_BODY");
    assertThat(((MapMessage) errors.get(1)).getInt("bed")).isEqualTo(12);
    assertThat(trace).doesNotExist();
    assertThat(((ObjectMessage) errors.get(0)).getObject()).isInstanceOf(Tripwire.class);
    assertThat(trace).exists();
  }

  @EachProvider
  void aMissingConfiguredInterfaceWaits(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    Bridge bridge = SHARED.bridge(provider);
    rig.broker.send("missing", numbers(1, 3));
    bridge.awaitState("missing", "waiting: .*does not exist.*");
    assertThat(bridge.isReady()).isFalse();
    assertThat(bridge.isHealthy()).isTrue();

    rig.cluster.run("interface", "create", "missing");
    assertThat(rig.cluster.consumePayloads("missing", 3)).isEqualTo(numbers(1, 3));
    assertThat(rig.broker.drain("missing.errors")).isEmpty();
  }

  @EachProvider
  void anUncertainCommitNeitherLosesNorDoubles(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    int sent = 0;
    for (Point point : List.of(Point.BEFORE_COMMIT, Point.AFTER_COMMIT)) {
      Spy.Fault fault = rig.spy("uncertain").fail(point);
      rig.broker.send("uncertain", numbers(sent + 1, sent + 10));
      sent += 10;
      fault.await();
    }
    rig.broker.send("uncertain", numbers(21, 21));

    assertThat(rig.cluster.consumePayloads("uncertain", 21)).isEqualTo(numbers(1, 21));
    SHARED.bridge(provider).awaitMetric("uncertain", "duplicates_total", 1);
    assertThat(rig.broker.drain("uncertain.errors")).isEmpty();
  }
}
