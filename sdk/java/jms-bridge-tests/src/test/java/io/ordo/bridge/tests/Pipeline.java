package io.ordo.bridge.tests;

import static org.assertj.core.api.Assertions.assertThat;

import com.fasterxml.jackson.databind.JsonNode;
import io.ordo.bridge.tests.support.Bridge;
import io.ordo.bridge.tests.support.Rig;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import javax.jms.JMSException;
import javax.jms.Message;
import javax.jms.TextMessage;

/**
 * A queue, many interfaces and another queue, joined by an active and a standby bridge, with
 * numbered messages whose arrival it verifies.
 */
final class Pipeline {
  static final String IN = "in";
  static final String OUT = "out";

  private final Rig rig;
  private final int interfaces;
  private final List<Bridge> bridges = new ArrayList<>();
  private final Map<String, Integer> sent = new HashMap<>();
  private final Map<String, Integer> arrived = new HashMap<>();
  private int sentTotal;
  private int arrivedTotal;

  Pipeline(Rig rig, int interfaces, int dedupMessages) throws Exception {
    this.rig = rig;
    this.interfaces = interfaces;
    var csv = new StringBuilder("name,dedup_messages\n");
    for (int number = 0; number < interfaces; number++) {
      csv.append("ward/").append(number).append(',').append(dedupMessages).append('\n');
    }
    rig.cluster.run("apply", rig.workspace.write("interfaces.csv", csv.toString()).toString());
    rig.withDefaultSettling();
    rig.configure(
        ReceiveIT.route(IN, "interface_property = 'target'")
            + SendIT.route(OUT, "interface = 'ward/*'"));
    rig.command("init").succeed();
    addBridge();
    addBridge();
  }

  /**
   * Sends messages. Every other one, starting with the first, goes to the same interface, whose
   * deduplication window therefore moves on quickly.
   */
  void send(int count) throws JMSException {
    rig.broker.send(
        IN,
        count,
        (session, index) -> {
          String name = "ward/" + (index % 2 == 0 ? 0 : 1 + sentTotal / 2 % (interfaces - 1));
          sentTotal++;
          Message message =
              session.createTextMessage(name + " " + sent.merge(name, 1, Integer::sum));
          message.setStringProperty("target", name);
          return message;
        });
  }

  int sent() {
    return sentTotal;
  }

  /** Waits for all that was sent. Each message must be the next one of its interface. */
  void verify() throws Exception {
    for (Message message : rig.broker.receive(OUT, sentTotal - arrivedTotal)) {
      String name = message.getStringProperty("JMSXGroupID");
      int expected = arrived.merge(name, 1, Integer::sum);
      String text = ((TextMessage) message).getText();
      long sequence = message.getLongProperty("OrdoSequence");
      if (!text.equals(name + " " + expected) || sequence != expected) {
        throw new AssertionError(
            "expected message %d of %s, but got \"%s\" with sequence %d%s"
                .formatted(expected, name, text, sequence, rig.workspace.logs()));
      }
    }
    arrivedTotal = sentTotal;
    assertThat(arrived).isEqualTo(sent);
  }

  /** Stops the bridges, and verifies that no message is left over anywhere. */
  void finish() throws Exception {
    verify();
    for (Bridge bridge : bridges) {
      bridge.process().stop();
    }
    Map<String, Integer> accepted = new HashMap<>();
    for (JsonNode each : rig.cluster.json("interface", "list", "ward/")) {
      accepted.put(each.required("name").asText(), each.required("last_sequence").asInt());
      assertThat(each.required("dead_letters").asInt()).isZero();
    }
    assertThat(accepted).hasSize(interfaces).isEqualTo(sent);
    for (String queue : List.of(OUT, IN + ".errors")) {
      assertThat(rig.broker.drain(queue)).as(queue).isEmpty();
    }
    assertThat(rig.broker.drain(OUT + ".state")).hasSize(interfaces > 1_024 ? 2 : 1);
  }

  List<Bridge> bridges() {
    return List.copyOf(bridges);
  }

  Bridge bridge(long pid) {
    return bridges.stream().filter(each -> each.process().pid() == pid).findFirst().orElseThrow();
  }

  void addBridge() throws Exception {
    bridges.add(rig.startBridge());
  }

  void killAndReplace(Bridge bridge) throws Exception {
    bridge.process().kill();
    bridges.remove(bridge);
    addBridge();
  }

  void stop(Bridge bridge) throws Exception {
    bridge.process().stop();
    bridges.remove(bridge);
  }
}
