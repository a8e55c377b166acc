package io.ordo.bridge.tests;

import static io.ordo.bridge.tests.ForwardIT.route;
import static io.ordo.bridge.tests.ForwardIT.send;
import static org.assertj.core.api.Assertions.assertThat;

import io.ordo.bridge.tests.support.Bridge;
import io.ordo.bridge.tests.support.Cluster;
import io.ordo.bridge.tests.support.EachProvider;
import io.ordo.bridge.tests.support.Provider;
import io.ordo.bridge.tests.support.Rig;
import io.ordo.bridge.tests.support.Spy;
import io.ordo.bridge.tests.support.Spy.Point;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Tag;

/**
 * Transactions that straddle a switch, with the bridge killed at each step. Each step has a route
 * of its own, so one kill serves them all. On each, {@code a} is switched and {@code o} stays old.
 */
class SwitchIT {
  /** The point is null for a transaction that waits for a full interface. */
  private record Step(String route, Point point, String settings) {
    boolean isBack() {
      return route.startsWith("back");
    }

    String switched() {
      return route + "/a";
    }
  }

  private static final List<Step> STEPS =
      List.of(
          new Step("over-received", Point.AFTER_RECEIVE, ""),
          new Step("over-forwarded", Point.BEFORE_COMMIT, ""),
          new Step("over-committed", Point.AFTER_COMMIT, ""),
          new Step("back-received", Point.AFTER_RECEIVE, ""),
          new Step("back-waiting", null, ""),
          new Step("back-accepted", Point.BEFORE_COMMIT, ""),
          new Step("back-by-id", Point.BEFORE_COMMIT, "id_property = 'orderId'"),
          new Step("back-committed", Point.AFTER_COMMIT, ""));

  @Tag("long")
  @EachProvider
  void noCrashAtASwitchLosesDoublesOrReorders(Provider provider) throws Exception {
    try (var rig = new Rig(provider, 1)) {
      Cluster cluster = rig.cluster;
      cluster.apply(
          """
          interface = [
            { name = 'back-received/a' },
            { name = 'back-waiting/a', backlog = 1, window = 1 },
            { name = 'back-accepted/a' },
            { name = 'back-by-id/a' },
            { name = 'back-committed/a' },
          ]
          """);
      var routes = new StringBuilder();
      List<Spy.Fault> faults = new ArrayList<>();
      for (Step step : STEPS) {
        routes.append(route(step.route(), step.settings()));
        send(rig, step.route(), "a1 a2 o1 a3");
        if (step.point() != null) {
          faults.add(rig.spy(step.route()).hold(step.point()));
        }
      }
      rig.configure(routes.toString());
      rig.command("init").succeed();
      Bridge bridge = rig.startBridge();
      awaitAll(faults);
      bridge.awaitState("back-waiting", "waiting: the interface back-waiting/a takes no .*");

      cluster.apply(
          """
          interface = [
            { name = 'over-received/a', held = true },
            { name = 'over-forwarded/a', held = true },
            { name = 'over-committed/a', held = true },
          ]
          """);
      assertThat(bridge.owner("over-forwarded/a")).doesNotStartWith("200");
      bridge.process().kill();

      cluster.run("interface", "drain", "--prefix=back-");
      Map<Step, List<String>> delivered = new HashMap<>();
      faults.clear();
      for (Step step : STEPS) {
        if (step.isBack()) {
          delivered.put(step, consumeAll(cluster, step));
          assertThat(delivered.get(step).isEmpty()).isEqualTo(step.point() == Point.AFTER_RECEIVE);
        }
        send(rig, step.route(), "a4 o2");
        faults.add(rig.spy(step.route()).hold(Point.BEFORE_COMMIT));
      }
      cluster.run("interface", "switch-back", "--prefix=back-");

      // The first transaction after each switch is lost too.
      bridge = rig.startBridge();
      awaitAll(faults);
      bridge.process().kill();

      bridge = rig.startBridge();
      cluster.run("delivery", "resume", "--prefix=over-", "--operator-holds");
      for (Step step : STEPS) {
        List<String> old = ForwardIT.forwardedThrough(rig, step.route(), "o2");
        assertThat(old)
            .as(step.route())
            .filteredOn(it -> it.startsWith("o"))
            .containsExactly("o1", "o2");
        old.removeIf(it -> it.startsWith("o"));
        List<String> all = new ArrayList<>();
        if (step.isBack()) {
          all.addAll(delivered.get(step));
          all.addAll(old);
        } else {
          assertThat(old.isEmpty()).as(step.route()).isEqualTo(step.point() != Point.AFTER_COMMIT);
          bridge.awaitOwner(step.switched(), "200 " + step.switched() + ": ordo\n");
          all.addAll(old);
          all.addAll(consumeAll(cluster, step));
        }
        assertThat(all).as(step.route()).containsExactly("a1", "a2", "a3", "a4");
      }

      // Without Ordo, the bridge cannot know that an interface is still the old system's.
      cluster.node(1).kill();
      send(rig, "over-received", "o3");
      bridge.awaitMetric("over-received", "forwarding_blocked", 1);
      assertThat(bridge.owner("over-received/a")).startsWith("503 over-received/a: unknown: ");
      assertThat(rig.broker.drain("over-received.old")).isEmpty();
      cluster.restart(1);
      assertThat(ForwardIT.forwarded(rig, "over-received", 1)).containsExactly("o3");
    }
  }

  private static void awaitAll(List<Spy.Fault> faults) throws Exception {
    for (Spy.Fault fault : faults) {
      fault.await();
    }
  }

  private static List<String> consumeAll(Cluster cluster, Step step) throws Exception {
    int count = (int) cluster.lastSequence(step.switched());
    return count == 0 ? List.of() : cluster.consumePayloads(step.switched(), count);
  }
}
