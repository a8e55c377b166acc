package io.ordo.bridge.tests;

import static io.ordo.bridge.tests.support.Broker.texts;
import static io.ordo.bridge.tests.support.Rig.numbers;
import static org.assertj.core.api.Assertions.assertThat;

import io.ordo.bridge.tests.support.Bridge;
import io.ordo.bridge.tests.support.Broker;
import io.ordo.bridge.tests.support.Child;
import io.ordo.bridge.tests.support.EachProvider;
import io.ordo.bridge.tests.support.Provider;
import io.ordo.bridge.tests.support.Rig;
import io.ordo.bridge.tests.support.Spy;
import io.ordo.bridge.tests.support.Spy.Point;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.UUID;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.jms.Connection;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;

/** What a bridge does while it cannot use the broker or the cluster. */
class OutageIT {
  @EachProvider
  void aBrokerOutageCostsNoAttempts(Provider provider) throws Exception {
    try (var rig = new Rig(provider, 1)) {
      // One failed attempt would turn a message into a dead letter.
      rig.cluster.apply(
          """
          [[interface]]
          name = 'out'
          destinations = [{ name = 'default', max_attempts = 1 }]
          [[interface]]
          name = 'staged'
          stages = [{ name = 'check', max_attempts = 1, max_losses = 1, pause_ms_max = 100 }]
          """);
      rig.configure(
          SendIT.route("out", "interface = 'out'")
              + StageIT.route("check", "timeout_ms = 600000\nreply_body = 'replace'"));
      rig.command("init").succeed();
      Child again = rig.command("init");
      assertThat(again.status()).as("a second init").isEqualTo(1);
      Bridge bridge = rig.startBridge();
      bridge.awaitState("out", "active");

      // The broker dies with a request unanswered and a transaction open.
      rig.cluster.produce("staged", List.of("request"));
      try (var service = new Responder(rig.broker, "check")) {
        service.take();
      }
      Spy.Fault commit = rig.spy("out").hold(Point.BEFORE_COMMIT);
      rig.cluster.produce("out", numbers(1, 10));
      commit.await();
      rig.broker.kill();
      commit.release();
      rig.cluster.produce("out", numbers(11, 20));
      rig.cluster.produce("staged", List.of("request"));
      for (String route : List.of("out", "check")) {
        bridge.awaitMetric(route, "failures_total", 3);
      }
      rig.workspace.until("the bridge is not ready", () -> !bridge.isReady());
      // The lock stays free, so that the cluster can report the route.
      bridge.awaitState("out", "waiting: cannot connect to the broker.*");
      assertLockStaysFree(rig, bridge);

      rig.broker.restart();
      try (var service = new Responder(rig.broker, "check")) {
        service.answerAll("reply");
        assertThat(rig.cluster.consumePayloads("staged", 2)).containsExactly("reply", "reply");
      }
      rig.cluster.awaitCheckpoint("out", 20);
      assertThat(texts(rig.broker.drain("out"))).isEqualTo(numbers(1, 20));
      rig.workspace.until("the bridge is ready", bridge::isReady);
      bridge.process().stop();
      assertThat(rig.broker.drain("out.state")).hasSize(1);
    }
  }

  @Test
  @Tag("long")
  void theGuidesFailoverUrlFindsWhicheverBrokerIsActive() throws Exception {
    String guide = Files.readString(Path.of("../../../docs/guides/jms-bridge.md"));
    Matcher url = Pattern.compile("\"(\\(tcp://mq1:61616,.*)\"").matcher(guide);
    assertThat(url.find()).as("the guide has a failover URL").isTrue();
    try (var rig = new Rig(Provider.ARTEMIS, 1)) {
      String primary = rig.broker.address();
      String backup = Broker.freeAddress();
      rig.withUrl(url.group(1).replace("mq1:61616", primary).replace("mq2:61616", backup));
      rig.cluster.apply("interface = [{ name = 'out' }]");
      rig.configure(SendIT.route("out", "interface = 'out'"));
      rig.command("init").succeed();
      rig.startBridge().awaitState("out", "active");

      int sent = 0;
      for (String next : List.of(backup, primary)) {
        Spy.Fault commit = rig.spy("out").hold(Point.BEFORE_COMMIT);
        rig.cluster.produce("out", numbers(sent + 1, sent + 10));
        sent += 10;
        commit.await();
        rig.broker.failOverTo(next);
        commit.release();
        rig.cluster.awaitCheckpoint("out", sent);
      }
      assertThat(texts(rig.broker.drain("out"))).isEqualTo(numbers(1, sent));
    }
  }

  @Test
  void aStandbyThatTheBrokerRefusesLeavesTheLockFree() throws Exception {
    try (var rig = new Rig(Provider.ARTEMIS, 1)) {
      rig.cluster.apply("interface = [{ name = 'out' }]");
      rig.configure(ReceiveIT.route("out", "interface = 'out'\nclient_id = 'taken'"));
      rig.command("init").succeed();
      try (Connection frozen = rig.broker.connectAs("taken")) {
        Bridge standby = rig.startBridge();
        standby.awaitState("out", "waiting: .*client id.*");
        assertLockStaysFree(rig, standby);
      }
      rig.broker.send("out", List.of("order"));
      assertThat(rig.cluster.consumePayloads("out", 1)).containsExactly("order");
    }
  }

  private static void assertLockStaysFree(Rig rig, Bridge bridge) throws Exception {
    rig.workspace.until(
        "the lock is free",
        () -> rig.cluster.destination("jms-bridge/out").required("holder").asText().isEmpty());
    bridge.awaitMetric("out", "failures_total", bridge.metric("out", "failures_total") + 2);
    long epoch = rig.cluster.destination("jms-bridge/out").required("epoch").asLong();
    bridge.awaitMetric("out", "failures_total", bridge.metric("out", "failures_total") + 2);
    assertThat(rig.cluster.destination("jms-bridge/out").required("epoch").asLong())
        .isEqualTo(epoch);
  }

  @Tag("long")
  @EachProvider(byDefault = Provider.CLASSIC)
  void aFailedLoginWaits(Provider provider) throws Exception {
    try (var rig = new Rig(provider, 1)) {
      rig.cluster.apply("interface = [{ name = 'in' }, { name = 'jms-bridge/in' }]");
      rig.cluster.run("token", "create", "bridge", "--out=own.token");
      rig.cluster.run("access", "grant", "token:bridge", "consumer", "--prefix=jms-bridge/");
      // With this role, the bridge can read the interface but not send to it.
      rig.cluster.run("access", "grant", "token:bridge", "consumer", "--prefix=in");
      String token = Files.readString(rig.workspace.path("own.token")).strip();
      String wrongToken = UUID.randomUUID().toString();
      rig.workspace.write("bridge.token", wrongToken);
      rig.workspace.write("broker.password", "wrong-password");
      rig.broker.send("in", numbers(1, 3));
      rig.configure(ReceiveIT.route("in", "interface = 'in'"));
      Bridge bridge = rig.startBridge();

      bridge.awaitState("in", "waiting: .*(?i:token|authenticat).*");
      rig.workspace.write("bridge.token", token);
      bridge.awaitState("in", "waiting: .*(?i:SecurityException|password).*");
      rig.workspace.write("broker.password", Broker.PASSWORD);
      bridge.awaitState("in", "waiting: cannot send to in: .*(?i:denied|role).*");
      rig.cluster.run("access", "grant", "token:bridge", "producer", "--prefix=in");

      assertThat(rig.cluster.consumePayloads("in", 3)).isEqualTo(numbers(1, 3));
      assertThat(rig.broker.drain("in.errors")).isEmpty();
      assertThat(bridge.process().log())
          .doesNotContain(token, wrongToken, Broker.PASSWORD, "wrong-password");
    }
  }

  @EachProvider(byDefault = Provider.CLASSIC)
  void onlyTheBridgeWithTheGrantHasAConsumer(Provider provider) throws Exception {
    try (var rig = new Rig(provider, 1)) {
      rig.cluster.apply("interface = [{ name = 'in', paused = true }, { name = 'jms-bridge/in' }]");
      rig.configure(ReceiveIT.route("in", "interface = 'in'"));
      Spy spy = rig.spy("in");
      List<Bridge> pair = List.of(rig.startBridge(), rig.startBridge());
      rig.broker.send("in", numbers(1, 10));
      spy.await("receive", 1);
      rig.workspace.until(
          "one bridge is the standby",
          () ->
              pair.get(0).state("in").equals("standby")
                  != pair.get(1).state("in").equals("standby"));

      // Nobody tells the bridge that its grant has ended, and it is waiting for capacity.
      rig.cluster.node(1).freeze();
      rig.workspace.until("the consumer is closed", () -> spy.count("close") == spy.count("open"));
      rig.cluster.node(1).thaw();
      rig.cluster.run("interface", "resume", "in");
      assertThat(rig.cluster.consumePayloads("in", 10)).isEqualTo(numbers(1, 10));

      int open = 0;
      for (Spy.Event event : spy.events()) {
        open += event.kind().equals("open") ? 1 : event.kind().equals("close") ? -1 : 0;
        assertThat(open).as("open consumers").isBetween(0, 1);
      }
    }
  }
}
