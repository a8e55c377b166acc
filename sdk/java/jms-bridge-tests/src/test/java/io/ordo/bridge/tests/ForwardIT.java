package io.ordo.bridge.tests;

import static io.ordo.bridge.tests.support.Broker.property;
import static io.ordo.bridge.tests.support.Broker.texts;
import static org.assertj.core.api.Assertions.assertThat;

import io.ordo.bridge.tests.support.Bridge;
import io.ordo.bridge.tests.support.EachProvider;
import io.ordo.bridge.tests.support.Provider;
import io.ordo.bridge.tests.support.Rig;
import io.ordo.bridge.tests.support.Spy;
import io.ordo.bridge.tests.support.Spy.Point;
import io.ordo.bridge.tests.support.Tripwire;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Random;
import javax.jms.BytesMessage;
import javax.jms.Connection;
import javax.jms.JMSException;
import javax.jms.MapMessage;
import javax.jms.Message;
import javax.jms.MessageConsumer;
import javax.jms.Session;
import javax.jms.StreamMessage;
import org.junit.jupiter.api.extension.RegisterExtension;

/** A queue that Ordo shares with an old system. {@link SwitchIT} adds crashes. */
class ForwardIT {
  @RegisterExtension static final SharedBridge SHARED = new SharedBridge();

  /** Creates the interfaces of these tests, and returns their routes. */
  static String prepare(Rig rig) throws Exception {
    rig.cluster.apply(
        """
        interface = [
          { name = 'kinds/n' },
          { name = 'back/b' },
          { name = 'reused/a' },
          { name = 'copy/tried/a', destinations = ['shadow-lab'] },
          { name = 'copy/tried/p', destinations = ['shadow-lab'], paused = true },
          { name = 'copy/tried/f', destinations = ['shadow-lab'], backlog = 1, window = 1 },
          { name = 'copy/tried/d' },
          { name = 'copy/tried/s', destinations = ['shadow-lab'], stages = ['bill'] },
        ]
        """);
    return route("kinds", "")
        + route("over", "")
        + route("back", "")
        + route("late", "")
        + route("reused", "id_property = 'orderId'")
        + route("tried", "shadow_prefix = 'copy/'")
        + route("restored", "forward_incarnation = 2");
  }

  /** A route for the interfaces under {@code name/}, which forwards to {@code name.old}. */
  static String route(String name, String settings) {
    return ReceiveIT.route(
        name,
        "interface_property = 'to'\ninterface_prefix = '%1$s/'\nforward_queue = '%1$s.old'\n%2$s"
            .formatted(name, settings));
  }

  /** Sends each word. Its first letter names the interface, and its first two are its id. */
  static void send(Rig rig, String route, String text) throws JMSException {
    String[] words = text.split(" ", -1);
    rig.broker.send(
        route,
        words.length,
        (session, index) -> {
          Message message = session.createTextMessage(words[index]);
          message.setStringProperty("to", words[index].substring(0, 1));
          message.setStringProperty("orderId", words[index].substring(0, 2));
          return message;
        });
  }

  static List<String> forwarded(Rig rig, String route, int count) throws Exception {
    return texts(rig.broker.receive(route + ".old", count));
  }

  static List<String> forwardedThrough(Rig rig, String route, String last) throws Exception {
    List<Message> messages = new ArrayList<>();
    try (Connection connection = rig.broker.connect()) {
      Session session = connection.createSession(false, Session.AUTO_ACKNOWLEDGE);
      MessageConsumer consumer = session.createConsumer(session.createQueue(route + ".old"));
      while (!texts(messages).contains(last)) {
        messages.add(rig.broker.next(consumer, last + " from " + route));
      }
    }
    return texts(messages);
  }

  @EachProvider
  void anyMessageIsForwardedAsItIs(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    Path trace = rig.workspace.path("deserialized-forward");
    // Artemis streams bodies of this size.
    byte[] large = new byte[300_000];
    new Random(1).nextBytes(large);
    List<Message> sent = new ArrayList<>();
    rig.broker.send(
        "kinds",
        9,
        (session, index) -> {
          Message message =
              switch (index) {
                case 0 -> session.createObjectMessage(new Tripwire(trace));
                case 1, 7 -> {
                  MapMessage map = session.createMapMessage();
                  map.setBytes("scan", large);
                  yield map;
                }
                case 2 -> {
                  BytesMessage bytes = session.createBytesMessage();
                  bytes.writeBytes(large);
                  yield bytes;
                }
                case 3 -> {
                  StreamMessage stream = session.createStreamMessage();
                  stream.writeObject(large);
                  yield stream;
                }
                case 4 -> session.createMessage();
                default -> session.createTextMessage("text " + index);
              };
          if (index != 5) {
            message.setStringProperty("to", index == 6 ? "Größe 1" : index >= 7 ? "n" : "o");
          }
          message.setIntProperty("index", index);
          message.setStringProperty("empty", "");
          message.setStringProperty("JMSXGroupID", "patient");
          message.setJMSCorrelationID("order");
          message.setJMSReplyTo(session.createQueue("kinds.replies"));
          sent.add(message);
          return message;
        });

    List<Message> got = rig.broker.receive("kinds.old", 7);
    assertThat(property(got, "index")).containsExactly(0, 1, 2, 3, 4, 5, 6);
    for (int index = 0; index < got.size(); index++) {
      Message message = got.get(index);
      assertThat(message.getStringProperty("OrdoOriginalMessageId"))
          .isEqualTo(sent.get(index).getJMSMessageID());
      assertThat(message.getStringProperty("empty")).isEmpty();
      assertThat(message.getStringProperty("JMSXGroupID")).isEqualTo("patient");
      assertThat(message.getJMSCorrelationID()).isEqualTo("order");
      assertThat(message.getJMSReplyTo().toString()).contains("kinds.replies");
    }
    assertThat(trace).doesNotExist();
    assertThat(((MapMessage) got.get(1)).getBytes("scan")).isEqualTo(large);
    assertThat(((BytesMessage) got.get(2)).getBodyLength()).isEqualTo(large.length);
    assertThat((byte[]) ((StreamMessage) got.get(3)).readObject()).isEqualTo(large);
    assertThat(texts(got.subList(5, 7))).containsExactly("text 5", "text 6");

    assertThat(rig.cluster.consumePayloads("kinds/n", 1)).containsExactly("text 8");
    assertThat(property(rig.broker.receive("kinds.errors", 1), "index")).containsExactly(7);
    SHARED.bridge(provider).awaitMetric("kinds", "forwarded_total", 7);
  }

  @EachProvider
  void theOwnerIsOrdoOnlyOnceTheLastForwardIsCommitted(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    Bridge bridge = SHARED.bridge(provider);
    bridge.awaitOwner("over/a", "409 over/a: old system\n");
    Spy.Fault commit = rig.spy("over").hold(Point.BEFORE_COMMIT);
    send(rig, "over", "a1");
    commit.await();
    rig.cluster.run("interface", "create", "over/a", "--held");
    send(rig, "over", "a2 o1");
    // A stalled machine can cost the bridge its grant, which rolls the forward back.
    assertThat(bridge.owner("over/a"))
        .matches("(409 over/a: switching: a forward is not committed|503 over/a: unknown: .*)\n");
    bridge.awaitMetric("over", "forwarding_blocked", 1);

    commit.release();
    bridge.awaitOwner("over/a", "200 over/a: ordo\n");
    List<String> all = forwardedThrough(rig, "over", "o1");
    assertThat(all).isIn(List.of("a1", "o1"), List.of("o1"));
    all.remove("o1");
    bridge.awaitOwner("over/a&interface=over/o", "409 over/a: ordo\nover/o: old system\n");
    rig.cluster.run("delivery", "resume", "over/a");
    all.addAll(rig.cluster.consumePayloads("over/a", 2 - all.size()));
    assertThat(all).containsExactly("a1", "a2");
  }

  @EachProvider
  void drainingWaitsAndOnlyTheMarkForwards(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    Bridge bridge = SHARED.bridge(provider);
    send(rig, "back", "b1");
    assertThat(rig.cluster.consumePayloads("back/b", 1)).containsExactly("b1");
    rig.cluster.run("interface", "drain", "back/b");
    send(rig, "back", "o1 o2 b2 o3 a1 b3 a2");

    // What is ahead of the waiting message is committed, and what is behind it is still undecided.
    assertThat(forwarded(rig, "back", 2)).containsExactly("o1", "o2");
    bridge.awaitState("back", "waiting: the interface back/b is draining.*");
    assertThat(bridge.metric("back", "forwarding_blocked")).isOne();
    assertThat(rig.broker.drain("back.old")).isEmpty();
    rig.cluster.run("interface", "create", "back/a");
    bridge.awaitOwner("back/a", "200 back/a: ordo\n");

    rig.cluster.run("interface", "switch-back", "back/b");
    assertThat(forwarded(rig, "back", 3)).containsExactly("b2", "o3", "b3");
    assertThat(rig.cluster.consumePayloads("back/a", 2)).containsExactly("a1", "a2");
    bridge.awaitOwner("back/b", "409 back/b: old system\n");
    rig.workspace.until("nothing waits", () -> bridge.metric("back", "forwarding_blocked") == 0);

    rig.cluster.run("interface", "switch-over", "back/b");
    send(rig, "back", "b4");
    rig.cluster.run("delivery", "resume", "back/b");
    assertThat(rig.cluster.consumePayloads("back/b", 1)).containsExactly("b4");
    assertThat(rig.broker.drain("back.old")).isEmpty();
  }

  @EachProvider
  void aNewInterfaceGetsAtMostHalfOfItsDeduplicationWindow(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    SHARED.bridge(provider).awaitState("late", "active");
    rig.cluster.apply("interface = [{ name = 'late/a', dedup_messages = 4 }]");
    Spy.Fault commit = rig.spy("late").hold(Point.BEFORE_COMMIT);
    send(rig, "late", "a1 a2 a3 a4 a5 a6");
    commit.await();
    assertThat(rig.cluster.lastSequence("late/a")).isBetween(1L, 2L);
    commit.release();
    assertThat(rig.cluster.consumePayloads("late/a", 6))
        .containsExactly("a1", "a2", "a3", "a4", "a5", "a6");
  }

  @EachProvider
  void aKnownIdIsForwardedOnlyWithAnotherPayload(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    send(rig, "reused", "a8 a9");
    rig.cluster.consume("reused/a", 2);
    // These push the first two ids out of the nodes' memory.
    rig.cluster.produce("reused/a", Collections.nCopies(1100, "other"));
    rig.cluster.consume("reused/a", 1100);
    send(rig, "reused", "a1 a2");
    rig.cluster.consume("reused/a", 2);
    rig.cluster.run("interface", "drain", "reused/a");
    rig.cluster.run("interface", "switch-back", "reused/a");
    send(rig, "reused", "a8 a9-changed a1 a2-changed a3");
    assertThat(forwarded(rig, "reused", 3)).containsExactly("a9-changed", "a2-changed", "a3");
  }

  @EachProvider
  void onlySafeShadowsGetCopiesAndNoneBlocksTheQueue(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    Bridge bridge = SHARED.bridge(provider);
    send(rig, "tried", "o1 a1 p1 f1 f2 d1 s1 a2");
    assertThat(forwarded(rig, "tried", 8))
        .containsExactly("o1", "a1", "p1", "f1", "f2", "d1", "s1", "a2");

    bridge.awaitMetric("tried", "shadow_copies_total", 3);
    bridge.awaitMetric("tried", "shadow_omitted_total", 4);
    assertThat(bridge.metric("tried", "shadow_copies_total")).isEqualTo(3);
    assertThat(bridge.metric("tried", "shadow_omitted_total")).isEqualTo(4);
    assertThat(rig.cluster.run("consume", "copy/tried/a", "--destination=shadow-lab", "--count=2"))
        .containsSubsequence("\"a1\"", "\"a2\"");
    assertThat(bridge.process().log())
        .contains("copy/tried/d gets no copies, because its destination default")
        .contains("copy/tried/s gets no copies, because its stage bill");
  }

  @EachProvider
  void anotherIncarnationStopsForwarding(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    Bridge bridge = SHARED.bridge(provider);
    send(rig, "restored", "a1");
    bridge.awaitState("restored", "waiting: .*incarnation 1, but forward_incarnation is 2.*");
    assertThat(bridge.metric("restored", "forwarding_blocked")).isOne();

    rig.cluster.run("interface", "create", "restored/a");
    assertThat(rig.cluster.consumePayloads("restored/a", 1)).containsExactly("a1");
    assertThat(rig.broker.drain("restored.old")).isEmpty();
  }
}
