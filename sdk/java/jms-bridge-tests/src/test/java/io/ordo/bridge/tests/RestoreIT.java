package io.ordo.bridge.tests;

import static io.ordo.bridge.tests.support.Broker.texts;
import static io.ordo.bridge.tests.support.Rig.numbers;
import static org.assertj.core.api.Assertions.assertThat;

import io.ordo.bridge.tests.support.Bridge;
import io.ordo.bridge.tests.support.Cluster;
import io.ordo.bridge.tests.support.EachProvider;
import io.ordo.bridge.tests.support.Provider;
import io.ordo.bridge.tests.support.Rig;
import java.util.List;
import org.junit.jupiter.api.Tag;

/** A bridge that keeps running while the cluster is restored from a backup. */
@Tag("long")
class RestoreIT {
  @EachProvider
  void theQueueGetsNothingTwiceAndMissesNothingNew(Provider provider) throws Exception {
    try (var rig = new Rig(provider, 1)) {
      Cluster cluster = rig.cluster;
      cluster.apply("interface = [{ name = 'ward/level' }, { name = 'ward/ahead' }]");
      rig.configure(SendIT.route("out", "interface = 'ward/*'"));
      rig.command("init").succeed();
      cluster.produce("ward/level", numbers(1, 5));
      cluster.produce("ward/ahead", numbers(1, 5));
      cluster.run("backup", "create", "--to=backups", "--unencrypted");
      cluster.produce("ward/ahead", numbers(6, 8));
      rig.startBridge();
      rig.broker.receive("out", 13);

      cluster.restore("backups");
      cluster.awaitCheckpoint("ward/level", 5);
      rig.workspace.until(
          "the queue is known to be ahead",
          () -> cluster.destination("ward/ahead").hasNonNull("ahead"));
      cluster.run("interface", "release", "--all", "--ingest");
      cluster.run("delivery", "received", "--all", "--ahead");
      cluster.run("interface", "release", "--all", "--delivery");

      // The queue has had a sequence 6 of ward/ahead, in the lost history.
      for (String name : List.of("ward/level", "ward/ahead")) {
        cluster.produce(name, List.of("new on " + name));
        cluster.awaitCheckpoint(name, 6);
      }
      assertThat(texts(rig.broker.drain("out")))
          .containsExactly("new on ward/level", "new on ward/ahead");
    }
  }

  @EachProvider
  void forwardingWaitsForAnOperator(Provider provider) throws Exception {
    try (var rig = new Rig(provider, 1)) {
      Cluster cluster = rig.cluster;
      rig.configure(ForwardIT.route("in", ""));
      rig.command("init").succeed();
      cluster.run("backup", "create", "--to=backups", "--unencrypted");
      cluster.run("interface", "create", "in/a");
      Bridge bridge = rig.startBridge();
      bridge.awaitOwner("in/a", "200 in/a: ordo\n");

      cluster.restore("backups");
      cluster.run("interface", "release", "--all", "--ingest");
      cluster.run("interface", "release", "--all", "--delivery");
      ForwardIT.send(rig, "in", "a1 o1");
      bridge.awaitState("in", "waiting: .*, but forward_incarnation is 1;.*");
      String incarnation = bridge.state("in").replaceFirst(".*has incarnation (\\d+),.*", "$1");
      assertThat(rig.broker.drain("in.old")).isEmpty();

      cluster.run("interface", "create", "in/a");
      bridge.process().kill();
      rig.configure(ForwardIT.route("in", "forward_incarnation = " + incarnation));
      rig.startBridge();
      assertThat(ForwardIT.forwarded(rig, "in", 1)).containsExactly("o1");
      assertThat(cluster.consumePayloads("in/a", 1)).containsExactly("a1");
    }
  }
}
