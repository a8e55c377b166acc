package io.ordo.bridge.tests;

import static io.ordo.bridge.tests.support.Broker.texts;
import static io.ordo.bridge.tests.support.Rig.numbers;
import static org.assertj.core.api.Assertions.assertThat;

import io.ordo.bridge.tests.support.Bridge;
import io.ordo.bridge.tests.support.Child;
import io.ordo.bridge.tests.support.EachProvider;
import io.ordo.bridge.tests.support.Provider;
import io.ordo.bridge.tests.support.Rig;
import io.ordo.bridge.tests.support.Spy;
import io.ordo.bridge.tests.support.Spy.Point;
import java.nio.file.Files;
import java.util.List;
import javax.jms.Message;
import org.junit.jupiter.api.Tag;

/** The fence, and the check of a provider. */
class ProviderIT {
  private static final String[] CHECK = {"--check", "--connect", "--scratch-queue=scratch"};

  @Tag("long")
  @EachProvider
  void aFenceKeepsTheOrderWhenClientIdsDiffer(Provider provider) throws Exception {
    try (var rig = new Rig(provider, 1)) {
      rig.cluster.apply("interface = [{ name = 'in' }, { name = 'jms-bridge/in' }]");
      String route = "interface = 'in'\nbatch = 5\nfence_queue = 'fence'\n";
      rig.withDefaultSettling();
      rig.configure(ReceiveIT.route("in", route));
      Bridge first = rig.startBridge();
      first.awaitState("in", "waiting: the fence's token is missing from fence.*");
      assertThat(rig.command("init").succeed())
          .contains("marked jms-bridge/in as a lock", "created the fence's token");
      first.awaitState("in", "active");
      if (provider == Provider.ARTEMIS) {
        rig.broker.rollBack("fence");
        String lost = "waiting: the broker has taken back the fence's token on fence";
        rig.workspace.until(lost, () -> first.process().log().contains(lost));
        first.awaitState("in", "active");
      }
      assertThat(rig.command("init").succeed()).contains("was created before");
      rig.configure(ReceiveIT.route("in", route + "client_id = 'other'"));
      Bridge second = rig.startBridge();
      second.awaitState("in", "standby");

      // The first bridge has no transaction open, but has prefetched the rest of these.
      Spy.Fault committed = rig.spy("in").hold(Point.AFTER_COMMIT);
      rig.broker.send("in", numbers(1, 20));
      committed.await();
      first.process().freeze();
      committed.release();
      rig.broker.send("in", numbers(21, 40));
      assertThat(rig.cluster.consumePayloads("in", 40)).isEqualTo(numbers(1, 40));

      first.process().kill();
      second.process().stop();
      rig.broker.send(
          "fence",
          1,
          (session, index) -> {
            Message token = session.createTextMessage();
            token.setStringProperty("OrdoFence", "token in");
            return token;
          });
      rig.startBridge().awaitState("in", "waiting: more than one token is on fence.*");
    }
  }

  @EachProvider(byDefault = Provider.CLASSIC)
  void anUnknownProviderNeedsAFenceOnlyIfItAcceptsAClientIdTwice(Provider provider)
      throws Exception {
    try (var rig = new Rig(provider, 1)) {
      rig.cluster.apply("interface = [{ name = 'in' }, { name = 'jms-bridge/in' }]");
      rig.configure(ReceiveIT.route("in", "interface = 'in'"));
      rig.workspace.write("unknown-provider", "");
      Bridge first = rig.startBridge();
      first.awaitState("in", "active");
      first.process().stop();

      rig.workspace.write("ignores-client-ids", "");
      rig.startBridge().awaitState("in", "waiting: .*add fence_queue = \"in.fence\".*");
    }
  }

  @EachProvider(byDefault = Provider.CLASSIC)
  void theCheckNamesUnsafeSettingsAndLeavesOtherMessagesAlone(Provider provider) throws Exception {
    try (var rig = new Rig(provider, 1)) {
      rig.withoutSpy();
      rig.configure(ReceiveIT.route("in", "interface = 'in'"));
      assertThat(rig.command(CHECK).succeed())
          .contains("ok: property types", "ok: rollback order", "ok: redelivery delay")
          .contains("ok: redelivery limit", "ok: client ids: a second process cannot")
          .contains("ok: expiry");
      assertThat(rig.broker.drain("scratch")).isEmpty();

      if (provider == Provider.CLASSIC) {
        rig.workspace.write(
            "bridge.toml",
            Files.readString(rig.workspace.path("bridge.toml"))
                .replace("maximumRedeliveries=-1", "maximumRedeliveries=2")
                .replace("edeliveryDelay=0", "edeliveryDelay=900"));
        Child unsafe = rig.command("--check", "--connect", "--scratch-queue=expiring");
        assertThat(unsafe.status()).isEqualTo(1);
        assertThat(unsafe.output())
            .contains("UNSAFE: redelivery delay", "UNSAFE: redelivery limit", "UNSAFE: expiry")
            .contains("maximumRedeliveries=-1");
      } else {
        Child unsafe = rig.command("--check", "--connect", "--scratch-queue=expiring");
        assertThat(unsafe.status()).isEqualTo(1);
        assertThat(unsafe.output()).containsOnlyOnce("UNSAFE").contains("UNSAFE: expiry");
      }

      rig.broker.send("scratch", List.of("an order"));
      Child refused = rig.command(CHECK);
      assertThat(refused.status()).isEqualTo(2);
      assertThat(refused.log()).contains("which is not empty");
      assertThat(texts(rig.broker.drain("scratch"))).containsExactly("an order");
    }
  }
}
