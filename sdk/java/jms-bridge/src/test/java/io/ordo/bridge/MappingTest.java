package io.ordo.bridge;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.ordo.Outcome;
import io.ordo.bridge.Config.Body;
import io.ordo.bridge.Config.Receive;
import jakarta.jms.BytesMessage;
import jakarta.jms.DeliveryMode;
import jakarta.jms.InvalidClientIDException;
import jakarta.jms.MapMessage;
import jakarta.jms.Message;
import jakarta.jms.Queue;
import jakarta.jms.Session;
import jakarta.jms.TextMessage;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

class MappingTest {
  @RegisterExtension static final EmbeddedBroker jms = new EmbeddedBroker();

  private final Session session = jms.session();

  @Test
  void propertiesKeepTheirTypesFromQueueToQueue() throws Exception {
    Message sent = session.createTextMessage("a");
    Map<String, Object> properties =
        Map.of("ward", "3", "count", 7, "urgent", true, "time", 1L << 40, "dose", 0.1f);
    for (var property : properties.entrySet()) {
      sent.setObjectProperty(property.getKey(), property.getValue());
    }
    sent.setJMSCorrelationID("c");
    sent.setJMSType("ORM");
    Message copy = session.createMessage();
    Headers.write(copy, Headers.read(jms.deliver(sent)));
    copy = jms.deliver(copy);
    assertThat(Headers.properties(copy)).isEqualTo(properties);
    assertThat(copy.getJMSCorrelationID()).isEqualTo("c");
    assertThat(copy.getJMSType()).isEqualTo("ORM");
  }

  @Test
  void aReceiverGetsTheFirstMessageId() throws Exception {
    Message sent = session.createTextMessage("a");
    Message received = jms.deliver(sent);
    for (int hop = 0; hop < 2; hop++) {
      Message copy = session.createMessage();
      Headers.write(copy, Headers.read(received));
      received = jms.deliver(copy);
      assertThat(received.getStringProperty("OrdoOriginalMessageId"))
          .isEqualTo(sent.getJMSMessageID());
    }
  }

  @Test
  void correlationBytesThatTheProviderWouldAlterAreSentAsText() throws Exception {
    Message message = session.createMessage();
    Headers.write(message, Map.of(Extras.HEADER, "JMSCorrelationID=no+digits!"));
    assertThat(message.getJMSCorrelationID()).isNull();
    Headers.write(message, Map.of(Extras.HEADER, "JMSCorrelationID=0102c8"));
    assertThat(message.getJMSCorrelationID()).isEqualTo("ID:0102c8");
  }

  @Test
  void aValueThatNoLongerFitsItsTypeIsSentAsText() throws Exception {
    Message message = session.createMessage();
    Headers.write(
        message, Map.of("n", "many", "b", "maybe", "JMSPropertyTypes", "n:int,b:boolean"));
    assertThat(Headers.properties(message)).isEqualTo(Map.of("n", "many", "b", "maybe"));
  }

  @Test
  void propertiesOfTheBrokerAndTheBridgeAreNotHeaders() throws Exception {
    Message sent = session.createTextMessage("a");
    for (String name : List.of("JMSXGroupID", "_AMQ_DUPL_ID", "OrdoError", "Ordonnance")) {
      sent.setStringProperty(name, "x");
    }
    assertThat(Headers.read(jms.deliver(sent)))
        .containsOnlyKeys("Ordonnance", Headers.BODY, Extras.HEADER);
  }

  @Test
  void emptyAndReservedPropertiesAreCarriedButCannotPassForTheBridges() throws Exception {
    Message sent = session.createTextMessage("a");
    sent.setStringProperty("note", "");
    sent.setIntProperty("JMSWard", 3);
    sent.setStringProperty("OrdoSite", "a&b=ü");
    sent.setLongProperty("OrdoSequence", 9);
    Map<String, String> headers = Headers.read(jms.deliver(sent));
    headers.values().removeIf(String::isEmpty);
    headers.merge(Extras.HEADER, "&%=1&x&AMQ_SCHEDULED_DELAY:long=9", String::concat);
    Message copy = session.createMessage();
    Headers.write(copy, headers);
    assertThat(Headers.properties(copy)).isEqualTo(Map.of("note", "", "h_OrdoSequence", 9L));
    assertThat(copy.getObjectProperty("JMSWard")).isEqualTo(3);
    assertThat(copy.getObjectProperty("OrdoSite")).isEqualTo("a&b=ü");
    assertThat(copy.propertyExists("OrdoSequence")).isFalse();
    assertThat(copy.propertyExists("AMQ_SCHEDULED_DELAY")).isFalse();
  }

  @Test
  void extrasNeverTakeAMessageOverTheHeaderLimits() throws Exception {
    Message many = session.createTextMessage("a");
    for (int i = 0; i < 64; i++) {
      many.setStringProperty("p" + i, "x");
    }
    Message large = session.createTextMessage("a");
    large.setStringProperty("p", "ü".repeat(8_190));
    for (Message message : List.of(many, large)) {
      message.setJMSReplyTo(jms.newQueue());
      assertThat(Headers.read(jms.deliver(message)))
          .doesNotContainKeys(Extras.HEADER, Headers.BODY);
    }
  }

  @Test
  void everyHeaderGetsADistinctLegalNameThatInstructsNoBroker() {
    assertThat(
            Headers.propertyNames(
                Set.of(
                    "MSH-10", "MSH_10", "1st", "in", "AMQ-SCHEDULED-DELAY", "OrdoKey", "JMSBody")))
        .isEqualTo(
            Map.of(
                "MSH_10", "MSH_10",
                "MSH_10_", "MSH-10",
                "h_1st", "1st",
                "h_in", "in",
                "h_AMQ_SCHEDULED_DELAY", "AMQ-SCHEDULED-DELAY",
                "h_OrdoKey", "OrdoKey"));
  }

  @Test
  void aBodyKeepsItsTypeAndIsNeverAltered() throws Exception {
    byte[] latin = "Müller".getBytes(ISO_8859_1);
    Message text = Bodies.create(session, latin, Map.of(), Body.AUTO, ISO_8859_1);
    assertThat(((TextMessage) text).getText()).isEqualTo("Müller");
    assertThat(Bodies.read(jms.deliver(text), ISO_8859_1)).isEqualTo(latin);

    Message invalid = jms.deliver(Bodies.create(session, latin, Map.of(), Body.TEXT, UTF_8));
    assertThat(Bodies.read(invalid, UTF_8)).isEqualTo(latin);
    assertThat(Bodies.create(session, new byte[0], Headers.read(invalid), Body.AUTO, UTF_8))
        .isInstanceOf(BytesMessage.class);

    assertThat(Bodies.read(jms.deliver(session.createTextMessage()), UTF_8)).isEmpty();
    assertThatThrownBy(() -> Bodies.read(session.createTextMessage("€"), ISO_8859_1))
        .hasFieldOrPropertyWithValue("code", "ENCODING");
  }

  @Test
  void hl7TextIsStoredAndSentByItsMsh18() throws Exception {
    String order = order("8859/1", "Müller");
    Message received = jms.deliver(session.createTextMessage(order));
    byte[] payload = Bodies.read(received, null);
    assertThat(payload).isEqualTo(order.getBytes(ISO_8859_1));
    assertThat(text(payload, Headers.read(received))).isEqualTo(order);
    assertThat(text(payload, Map.of())).isEqualTo(order);
    assertThat(Bodies.read(session.createTextMessage("Müller"), null))
        .isEqualTo("Müller".getBytes(UTF_8));

    for (String msh18 : List.of("", "ASCII")) {
      Message undeclared = session.createTextMessage(order(msh18, "Müller"));
      assertThat(Bodies.read(undeclared, null)).isEqualTo(order(msh18, "Müller").getBytes(UTF_8));
      assertThat(Bodies.read(undeclared, ISO_8859_1))
          .isEqualTo(order(msh18, "Müller").getBytes(ISO_8859_1));
    }
  }

  @Test
  void hl7ThatAnEarlierVersionStoredKeepsItsCharacters() throws Exception {
    String order = order("8859/1", "Müller");
    Map<String, String> headers = Map.of(Extras.HEADER, "OrdoOriginalMessageId=ID%3A1");
    assertThat(text(order.getBytes(UTF_8), headers)).isEqualTo(order);

    Config.Stage route = Configs.route(Configs.STAGE, Config.Stage.class);
    assertThat(Replies.outcome(session.createTextMessage(order), headers, route))
        .isEqualTo(Outcome.complete(order.getBytes(ISO_8859_1)).withHeader("JMSBody", "text"));
  }

  @Test
  void classicRedeliversWithoutALimit() throws Exception {
    Queue queue = jms.newQueue();
    session.createProducer(queue).send(session.createTextMessage("a"));
    Session transacted = jms.connect(null).createSession(true, Session.SESSION_TRANSACTED);
    var consumer = transacted.createConsumer(queue);
    for (int rollbacks = 0; rollbacks < 10; rollbacks++) {
      assertThat(consumer.receive(60_000)).isNotNull();
      transacted.rollback();
    }
  }

  @Test
  void onlyTextAndBytesMessagesAreRead() throws Exception {
    for (Message message :
        List.of(
            session.createObjectMessage("a"),
            session.createMapMessage(),
            session.createStreamMessage(),
            session.createMessage())) {
      assertThatThrownBy(() -> Bodies.read(message, UTF_8))
          .hasFieldOrPropertyWithValue("code", "UNSUPPORTED_BODY");
    }
  }

  @Test
  void anIdIsUsedAsItIsOnlyIfItIsAUuid() {
    UUID id = UUID.randomUUID();
    assertThat(Inbound.messageId(id.toString())).isEqualTo(id);
    // The derivation is permanent: another would make duplicates of messages in flight.
    assertThat(Inbound.messageId("abc")).hasToString("90015098-3cd2-3fb0-9696-3f7d28e17f72");
    assertThat(Inbound.messageId("1-1-1-1-1")).isNotEqualTo(Inbound.messageId("01-1-1-1-1"));
  }

  @Test
  void theInterfaceComesFromThePropertyOrTheConfiguration() throws Exception {
    String byProperty = Configs.RECEIVE + "interface_property = 'to'\n";
    assertThat(inbound(byProperty + "interface_prefix = 'in/'", "a").interfaceName())
        .isEqualTo("in/a");
    assertThat(inbound(byProperty, null).interfaceName()).isEqualTo("RAD");
    String shadowed = byProperty + "forward_queue = 'old'\nshadow_prefix = 'copy/'";
    for (String value : List.of("Jane Doe", "jms-bridge/in", "copy/RAD")) {
      assertThatThrownBy(() -> inbound(shadowed, value))
          .hasFieldOrPropertyWithValue("code", "INVALID_INTERFACE")
          .hasMessageNotContaining(value);
    }
    assertThatThrownBy(() -> inbound(byProperty + "id_property = 'id'", "a"))
        .hasFieldOrPropertyWithValue("code", "MISSING_ID");
  }

  @Test
  void theErrorQueueGetsTheOriginalMessageWithTheReason() throws Exception {
    MapMessage sent = session.createMapMessage();
    sent.setInt("dose", 5);
    sent.setIntProperty("count", 7);
    sent.setStringProperty("JMSXGroupID", "patient");
    sent.setStringProperty("OrdoInterface", "RAD");
    Queue errors = jms.newQueue();
    new ErrorQueue(session.createProducer(errors), "in")
        .forward(jms.deliver(sent), new UnusableMessageException("CODE", "text"));
    MapMessage got = (MapMessage) jms.take(errors, "OrdoError = 'CODE' AND count = 7");
    assertThat(got.getInt("dose")).isEqualTo(5);
    assertThat(got.getStringProperty("JMSXGroupID")).isEqualTo("patient");
    assertThat(got.getStringProperty("OrdoInterface")).isEqualTo("RAD");
    assertThat(got.getStringProperty("OrdoOriginalMessageId")).isEqualTo(sent.getJMSMessageID());
  }

  @Test
  void aForwardKeepsPriorityExpiryDeliveryModeAndReservedProperties() throws Exception {
    Message sent = session.createMessage();
    Map<String, Object> properties =
        Map.of("MSH-10", "1", "OrdoWard", 3, "JMSLocal", true, "JMSXGroupSeq", 2);
    for (var property : properties.entrySet()) {
      sent.setObjectProperty(property.getKey(), property.getValue());
    }
    sent.setStringProperty("_AMQ_DUPL_ID", "would make the broker drop it");
    Queue queue = jms.newQueue();
    session.createProducer(queue).send(sent, DeliveryMode.NON_PERSISTENT, 7, 36_000_000);
    Queue old = jms.newQueue();
    new ForwardQueue(session.createProducer(old)).forward(jms.take(queue, null));
    Message got = jms.take(old, null);
    for (var property : properties.entrySet()) {
      assertThat(got.getObjectProperty(property.getKey())).isEqualTo(property.getValue());
    }
    assertThat(got.propertyExists("_AMQ_DUPL_ID")).isFalse();
    assertThat(got.getJMSPriority()).isEqualTo(7);
    assertThat(got.getJMSDeliveryMode()).isEqualTo(DeliveryMode.NON_PERSISTENT);
    assertThat(got.getJMSExpiration() - sent.getJMSExpiration()).isBetween(0L, 3_600_000L);
  }

  @Test
  void aReplySetsOnlyTheHeadersThatItChanges() throws Exception {
    Map<String, String> request = Map.of("MSH-10", "1", "PID-3", "2");
    Config.Stage route =
        Configs.route(Configs.STAGE + "outcome_property = 'status'", Config.Stage.class);
    Message reply = session.createMessage();
    Headers.write(reply, request);
    reply.setStringProperty("PID_3", "changed");
    reply.setIntProperty("score", 9);
    reply.setStringProperty("status", "complete");
    assertThat(Replies.changedHeaders(reply, request, route))
        .isEqualTo(Map.of("PID-3", "changed", "score", "9"));
  }

  @Test
  void aClientIdInUseIsRecognizedThroughTheAdapter() throws Exception {
    jms.connect("taken");
    assertThatThrownBy(() -> jms.connect("taken")).isInstanceOf(InvalidClientIDException.class);
  }

  @Test
  void aQueueMayBeNamedThroughJndi() throws Exception {
    assertThat(jms.broker().queue(session, "jndi:dynamicQueues/a").getQueueName()).isEqualTo("a");
    assertThatThrownBy(() -> jms.broker().queue(session, "jndi:ConnectionFactory"))
        .hasMessage("the JNDI name ConnectionFactory is not a Queue");
  }

  private static String order(String msh18, String name) {
    return "MSH|^~\\&" + "|".repeat(16) + msh18 + "\rPID|" + name;
  }

  private String text(byte[] payload, Map<String, String> headers) throws Exception {
    return ((TextMessage) Bodies.create(session, payload, headers, Body.AUTO, null)).getText();
  }

  private Inbound inbound(String route, String target) throws Exception {
    Message message = session.createTextMessage("a");
    if (target != null) {
      message.setStringProperty("to", target);
    }
    Config config = Configs.with(route);
    return Inbound.of(jms.deliver(message), (Receive) config.routes().get(0), config);
  }
}
