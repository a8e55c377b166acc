package io.ordo.bridge.tests;

import static io.ordo.bridge.tests.support.Broker.property;
import static io.ordo.bridge.tests.support.Broker.texts;
import static io.ordo.bridge.tests.support.Rig.numbers;
import static org.assertj.core.api.Assertions.assertThat;

import io.ordo.bridge.tests.support.Bridge;
import io.ordo.bridge.tests.support.EachProvider;
import io.ordo.bridge.tests.support.Provider;
import io.ordo.bridge.tests.support.Rig;
import io.ordo.bridge.tests.support.Spy;
import io.ordo.bridge.tests.support.Spy.Point;
import java.util.Collections;
import java.util.List;
import java.util.Random;
import javax.jms.BytesMessage;
import javax.jms.Connection;
import javax.jms.DeliveryMode;
import javax.jms.Message;
import javax.jms.Queue;
import javax.jms.Session;
import org.junit.jupiter.api.extension.RegisterExtension;

/** From a destination to a queue. */
class SendIT {
  @RegisterExtension static final SharedBridge SHARED = new SharedBridge();

  /** Creates the interfaces of these tests, and returns their routes. */
  static String prepare(Rig rig) throws Exception {
    rig.cluster.apply(
        """
        interface = [
          { name = 'properties' },
          { name = 'through' },
          { name = 'fields', destinations = ['default', 'plain'] },
          { name = 'large' },
          { name = 'doubt' },
          { name = 'lost' },
          { name = 'behind', keep_payload = '1h' },
          { name = 'skips', destinations = ['omitted', 'marked'] },
          { name = 'wards/a' },
          { name = 'owned/a' },
          { name = 'quiet/a', keep_payload = '1h' },
          { name = 'quiet/b' },
        ]
        """);
    rig.cluster.produce("skips", numbers(1, 3));
    rig.cluster.run("cancel", "skips", "2", "--destination=omitted");
    rig.cluster.run("cancel", "skips", "2", "--destination=marked");
    return route("properties", "interface = 'properties'")
        + ReceiveIT.route("entry", "interface = 'through'")
        + route("exit", "interface = 'through'")
        + ReceiveIT.route("fields", "interface = 'fields'")
        + route("grouped", "interface = 'fields'")
        + route("ungrouped", "interface = 'fields'\ndestination = 'plain'\ngroup_id = false")
        + route("large", "interface = 'large'")
        + route("doubt", "interface = 'doubt'")
        + route("behind", "interface = 'behind'")
        + route("lost", "interface = 'lost'")
        + route("omitted", "interface = 'skips'\ndestination = 'omitted'")
        + route("marked", "interface = 'skips'\ndestination = 'marked'\nskip_markers = 'send'")
        + route("owned", "interface = 'owned/*'")
        + route("quiet", "interface = 'quiet/*'")
        + route("wards", "interface = 'wards/*'\nown_prefix = false\ndiscover_ms = 500");
  }

  static void losePosition(Rig rig) throws Exception {
    assertThat(rig.broker.drain("lost.state")).hasSize(1);
  }

  static String route(String name, String settings) {
    return "[[send]]\nname = '%1$s'\nqueue = '%1$s'\nstate_queue = '%1$s.state'\n%2$s\n"
        .formatted(name, settings);
  }

  @EachProvider
  void theGroupIsTheInterfaceAndHeadersBecomeProperties(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    rig.cluster.produce("properties", List.of("Größe 検査"), "--key=patient-7", "--header=MSH-10=42");

    List<Message> messages = rig.broker.receive("properties", 1);
    assertThat(texts(messages)).containsExactly("Größe 検査");
    Message message = messages.get(0);
    assertThat(message.getJMSDeliveryMode()).isEqualTo(DeliveryMode.PERSISTENT);
    assertThat(message.getStringProperty("JMSXGroupID")).isEqualTo("properties");
    assertThat(message.getObjectProperty("OrdoSequence")).isEqualTo(1L);
    assertThat(message.getStringProperty("OrdoKey")).isEqualTo("patient-7");
    assertThat(message.getStringProperty("MSH_10")).isEqualTo("42");
    rig.cluster.awaitCheckpoint("properties", 1);
  }

  @EachProvider
  void replyToPriorityExpiryAndEmptyPropertiesAreCarried(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    long expiration;
    try (Connection connection = rig.broker.connect()) {
      Session session = connection.createSession(false, Session.AUTO_ACKNOWLEDGE);
      Message sent = session.createTextMessage("a");
      sent.setJMSReplyTo(session.createQueue("answers"));
      sent.setStringProperty("JMSXGroupID", "patient-7");
      sent.setIntProperty("JMSXGroupSeq", 2);
      sent.setStringProperty("note", "");
      sent.setStringProperty("OrdoSite", "north");
      session
          .createProducer(session.createQueue("fields"))
          .send(sent, DeliveryMode.PERSISTENT, 8, 3_600_000);
      expiration = sent.getJMSExpiration();
    }

    Message message = rig.broker.receive("grouped", 1).get(0);
    assertThat(((Queue) message.getJMSReplyTo()).getQueueName()).isEqualTo("answers");
    assertThat(message.getJMSPriority()).isEqualTo(Message.DEFAULT_PRIORITY);
    assertThat(message.getJMSExpiration()).isZero();
    assertThat(message.getObjectProperty("OrdoPriority")).isEqualTo(8);
    assertThat(message.getObjectProperty("OrdoExpiration")).isEqualTo(expiration);
    assertThat(message.getIntProperty("JMSXGroupSeq")).isEqualTo(2);
    assertThat(message.getStringProperty("note")).isEmpty();
    assertThat(message.getStringProperty("OrdoSite")).isEqualTo("north");
    Message ungrouped = rig.broker.receive("ungrouped", 1).get(0);
    assertThat(ungrouped.getStringProperty("JMSXGroupID")).isNull();
    assertThat(ungrouped.getObjectProperty("OrdoGroupSeq")).isEqualTo(2);
  }

  @EachProvider
  void aBacklogOfLargePayloadsIsBufferedOnlyInPart(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    Spy.Fault blocked = rig.spy("large").hold(Point.BEFORE_COMMIT);
    rig.cluster.produce("large", Collections.nCopies(40, "x".repeat(1_000_000)));
    blocked.await();

    assertThat(rig.cluster.destination("large").required("in_flight").asInt()).isLessThan(35);
    blocked.release();
    rig.cluster.awaitCheckpoint("large", 40);
  }

  @EachProvider
  void bytesAndTypedPropertiesPassThroughUnchanged(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    // Artemis streams a body of this size instead of sending it in one packet.
    byte[] body = new byte[300_000];
    new Random(1).nextBytes(body);
    rig.broker.send(
        "entry",
        1,
        (session, index) -> {
          BytesMessage message = session.createBytesMessage();
          message.writeBytes(body);
          message.setIntProperty("bed", 12);
          message.setBooleanProperty("urgent", true);
          message.setJMSCorrelationID("order-1");
          message.setJMSType("scan");
          return message;
        });

    try (Connection connection = rig.broker.connect()) {
      Session session = connection.createSession(false, Session.AUTO_ACKNOWLEDGE);
      Message message =
          rig.broker.next(session.createConsumer(session.createQueue("exit")), "the scan");
      byte[] received = new byte[body.length];
      assertThat(((BytesMessage) message).getBodyLength()).isEqualTo(body.length);
      assertThat(((BytesMessage) message).readBytes(received)).isEqualTo(body.length);
      assertThat(received).isEqualTo(body);
      assertThat(message.getObjectProperty("bed")).isEqualTo(12);
      assertThat(message.getObjectProperty("urgent")).isEqualTo(true);
      assertThat(message.getJMSCorrelationID()).isEqualTo("order-1");
      assertThat(message.getJMSType()).isEqualTo("scan");
    }
  }

  @EachProvider
  void thePositionIsReadAgainAfterAnUncertainCommit(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    SHARED.bridge(provider).awaitState("doubt", "active");
    int sent = 0;
    for (Point point : List.of(Point.AFTER_COMMIT, Point.BEFORE_COMMIT)) {
      Spy.Fault fault = rig.spy("doubt").fail(point);
      rig.cluster.produce("doubt", numbers(sent + 1, sent + 10));
      sent += 10;
      fault.await();
      rig.cluster.awaitCheckpoint("doubt", sent);
    }

    assertThat(texts(rig.broker.drain("doubt"))).isEqualTo(numbers(1, 20));
  }

  @EachProvider
  void aMissingPositionWaitsUntilAnOperatorCreatesItOnce(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    Bridge bridge = SHARED.bridge(provider);
    rig.cluster.produce("lost", numbers(1, 3));
    bridge.awaitState("lost", "waiting: .*position is missing.*");
    assertThat(bridge.isReady()).isFalse();
    assertThat(rig.broker.drain("lost")).isEmpty();
    assertThat(rig.cluster.destination("lost").required("checkpoint").asLong()).isZero();

    rig.command("init", "--route", "lost").succeed();
    assertThat(texts(rig.broker.receive("lost", 3))).isEqualTo(numbers(1, 3));
    // Now the running bridge has the position.
    assertThat(rig.command("init", "--route", "lost").status()).isEqualTo(1);
    rig.cluster.produce("lost", numbers(4, 4));
    assertThat(texts(rig.broker.receive("lost", 1))).containsExactly("4");
  }

  @EachProvider
  void aBacklogPassesAQueueThatIsSmallerThanATransaction(Provider provider) throws Exception {
    List<String> orders =
        numbers(1, 150).stream().map(number -> number + "x".repeat(3_000)).toList();
    try (var rig = new Rig(provider, 1);
        Connection connection = rig.broker.connect()) {
      rig.withoutSpy();
      rig.cluster.apply("interface = [{ name = 'in', destinations = ['default', 'other'] }]");
      rig.cluster.produce("in", orders);
      rig.configure(
          route("small", "interface = 'in'\nbatch_bytes = 1000000")
              + route("refusing", "interface = 'in'\ndestination = 'other'"));
      rig.command("init").succeed();
      rig.startBridge();
      Session session = connection.createSession(false, Session.AUTO_ACKNOWLEDGE);
      for (String queue : List.of("small", "refusing")) {
        var consumer = session.createConsumer(session.createQueue(queue));
        for (String text : orders) {
          assertThat(texts(List.of(rig.broker.next(consumer, "the next order"))))
              .containsExactly(text);
        }
      }
    }
  }

  @EachProvider
  void aCommitThatTheBrokerHasLostIsNoticedAndMended(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    // The first loss leaves no position at all.
    for (int before : List.of(0, 5)) {
      rig.spy("behind").loseCommit();
      rig.cluster.produce("behind", numbers(1, 1));
      rig.cluster.awaitCheckpoint("behind", before + 1);
      rig.cluster.produce("behind", numbers(2, 2));
      rig.workspace.until("a hold", () -> rig.cluster.destination("behind").hasNonNull("behind"));

      rig.cluster.run("resend", "behind", "--missing");
      rig.cluster.produce("behind", numbers(3, 3));
      rig.cluster.awaitCheckpoint("behind", before + 5);
      assertThat(texts(rig.broker.drain("behind"))).isEqualTo(numbers(1, 3));
    }
  }

  @EachProvider
  void theOwnerOfAPrefixNoticesALossOnAQuietInterface(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    rig.spy("quiet").loseCommit();
    rig.cluster.produce("quiet/a", List.of("a"));
    rig.cluster.awaitCheckpoint("quiet/a", 1);
    rig.cluster.produce("quiet/b", List.of("b"));
    rig.workspace.until("a hold", () -> rig.cluster.destination("quiet/a").hasNonNull("behind"));

    rig.cluster.run("resend", "quiet/a", "--missing");
    assertThat(texts(rig.broker.receive("quiet", 2))).containsExactlyInAnyOrder("a", "b");
  }

  @EachProvider
  void skipMarkersAreLeftOutOrPassedOn(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    assertThat(texts(rig.broker.receive("omitted", 2))).containsExactly("1", "3");

    List<Message> marked = rig.broker.receive("marked", 3);
    assertThat(property(marked, "OrdoSequence")).containsExactly(1L, 2L, 3L);
    assertThat(property(marked, "OrdoSkipReason")).containsExactly(null, "CANCELLED", null);
    assertThat(property(marked, "JMSXGroupID")).containsOnly("skips");
  }

  @EachProvider
  void aPrefixFollowsNewAndRecreatedInterfaces(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    for (String route : List.of("wards", "owned")) {
      rig.cluster.produce(route + "/a", numbers(1, 2));
      assertThat(property(rig.broker.receive(route, 2), "JMSXGroupID")).containsOnly(route + "/a");

      rig.cluster.run("interface", "create", route + "/b");
      rig.cluster.produce(route + "/b", numbers(1, 1));
      assertThat(property(rig.broker.receive(route, 1), "JMSXGroupID")).containsOnly(route + "/b");

      // The stored position belongs to the old interface, and must not hide the new one's messages.
      rig.cluster.run("interface", "delete", route + "/a", "--discard");
      rig.cluster.run("interface", "create", route + "/a");
      rig.cluster.produce(route + "/a", List.of("new"));
      assertThat(texts(rig.broker.receive(route, 1))).containsExactly("new");
    }
  }
}
