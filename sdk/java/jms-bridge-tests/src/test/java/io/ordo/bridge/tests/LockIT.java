package io.ordo.bridge.tests;

import static org.assertj.core.api.Assertions.assertThat;

import io.ordo.bridge.tests.support.Bridge;
import io.ordo.bridge.tests.support.Child;
import io.ordo.bridge.tests.support.Provider;
import io.ordo.bridge.tests.support.Rig;
import java.nio.file.Files;
import java.util.Collections;
import java.util.List;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;

/** The mark of a lock, and the reports about the error queue that it gets. */
@Tag("long")
class LockIT {
  @Test
  void aRouteWorksWithoutTheRolesForTheMarkAndForReports() throws Exception {
    try (var rig = new Rig(Provider.ARTEMIS, 1)) {
      rig.cluster.apply("interface = [{ name = 'in' }, { name = 'locks/in' }]");
      rig.cluster.run("token", "create", "bridge", "--out=own.token");
      rig.cluster.run("access", "grant", "token:bridge", "producer", "--prefix=in");
      rig.cluster.run("access", "grant", "token:bridge", "consumer", "--prefix=locks/");
      rig.workspace.write("bridge.token", Files.readString(rig.workspace.path("own.token")));
      rig.configure(route("in"));

      Child init = rig.command("init");
      init.succeed();
      assertThat(init.log()).contains("warning: in: cannot mark locks/in", "--prune can delete it");
      Bridge bridge = rig.startBridge();
      refuse(rig, "in");
      awaitLog(rig, bridge, "ordo status does not show the messages on in.errors");
      rig.broker.send("in", List.of("after"));
      assertThat(rig.cluster.consumePayloads("in", 1)).containsExactly("after");
    }
  }

  @Test
  void reportsAreBoundedAndLeaveOtherMessagesAlone() throws Exception {
    try (var rig = new Rig(Provider.ARTEMIS, 1)) {
      rig.cluster.apply("interface = [{ name = 'in' }, { name = 'locks/used' }]");
      rig.cluster.produce("locks/used", List.of("an order"));
      rig.configure(route("full") + route("used") + route("fresh"));
      assertThat(rig.command("init").succeed())
          .contains("marked locks/used")
          .containsOnlyOnce("marked");
      assertThat(rig.cluster.show("locks/full").required("managed_by").asText())
          .isEqualTo("jms-bridge");
      // As if earlier bridges had sent these, and stopped before they could reject them.
      rig.cluster.produce(
          "locks/full", Collections.nCopies(100, "x"), "--header=ErrorQueueReport=ENCODING (1)");
      Bridge bridge = rig.startBridge();
      rig.cluster.awaitCheckpoint("locks/full", 100);

      refuse(rig, "full");
      refuse(rig, "used");
      awaitLog(rig, bridge, "the lock locks/used takes no report");
      refuse(rig, "fresh");
      rig.cluster.awaitCheckpoint("locks/fresh", 1);
      bridge.process().stop();
      assertThat(rig.cluster.lastSequence("locks/full")).isEqualTo(100);
      assertThat(rig.cluster.consumePayloads("locks/used", 1)).containsExactly("an order");
      rig.cluster.run("interface", "delete", "locks/fresh", "--discard");
    }
  }

  private static String route(String name) {
    return ReceiveIT.route(name, "interface = 'in'\nlock = 'locks/" + name + "'");
  }

  private static void refuse(Rig rig, String route) throws Exception {
    rig.broker.send(route, 1, (session, index) -> session.createMapMessage());
    rig.broker.receive(route + ".errors", 1);
  }

  private static void awaitLog(Rig rig, Bridge bridge, String text) throws Exception {
    rig.workspace.until("the log has: " + text, () -> bridge.process().log().contains(text));
  }
}
