package io.ordo.bridge;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.util.List;
import org.junit.jupiter.api.Test;

class LoopsTest {
  private static final String A = receive("a", "errors", "interface = 'A'");

  @Test
  void theErrorNamesEveryStepOfTheLoopAndNoOther() {
    String routes =
        receive("entry", "a", "interface = 'E'")
            + A
            + send("A", "b")
            + receive("b", "errors", "interface = 'B'")
            + send("B", "a");
    assertThatThrownBy(() -> Configs.with(routes))
        .isInstanceOf(ConfigException.class)
        .hasMessageStartingWith(
            "messages can go round in a loop: route a feeds \"A\", which route to-b serves, and the"
                + " queue \"b\" of route to-b is the queue of route b, and route b feeds \"B\","
                + " which route to-a serves, and the queue \"a\" of route to-a is the queue of"
                + " route a;");
  }

  @Test
  void everyWayBackToAQueueIsRefused() {
    String byProperty =
        receive("a", "errors", "interface_property = 'p'\ninterface_prefix = 'in/'");
    String shadowed = A + "forward_queue = 'old'\nshadow_prefix = 'copy/'\n";
    for (String routes :
        List.of(
            A + send("A", "a"),
            A + send("*", "a"),
            byProperty + send("in/x", "a"),
            byProperty + send("in/x*", "a"),
            byProperty + send("i*", "a"),
            shadowed + send("copy/A", "a"),
            A + Configs.STAGE.replace("requests", "a"),
            A + receive("errors", "a", "interface = 'B'"),
            A + receive("errors", "last", "interface = 'B'") + send("B", "a"))) {
      assertThatThrownBy(() -> Configs.with(routes), routes).hasMessageContaining("in a loop");
    }
  }

  @Test
  void routesMayFormAChainOrMeetAgain() {
    String b = receive("b", "errors", "interface = 'B'");
    for (String routes :
        List.of(
            A + send("AB", "a"),
            A + send("A", "b") + b + send("B", "out"),
            receive("a", "b", "interface = 'A'") + send("A", "b") + b,
            A + Configs.STAGE.replace("requests", "a") + "interface_prefix = 'B'")) {
      assertThat(Configs.with(routes).routes()).isNotEmpty();
    }
  }

  @Test
  void aJndiNameHidesNoLoopOnceItIsResolved() {
    Config config = Configs.with(A + send("A", "b").replace("'b'", "'jndi:alias'"));
    assertThatThrownBy(() -> Loops.check(config, name -> name.replace("jndi:alias", "a")))
        .hasMessageContaining("the queue \"jndi:alias\" of route to-b is the queue of route a");
  }

  private static String receive(String queue, String errors, String target) {
    return "[[receive]]\nname = '%1$s'\nqueue = '%1$s'\nerror_queue = '%2$s'\n%3$s\n"
        .formatted(queue, errors, target);
  }

  private static String send(String interfaces, String queue) {
    return "[[send]]\nname = 'to-%2$s'\ninterface = '%1$s'\nqueue = '%2$s'\nstate_queue = 'state'\n"
        .formatted(interfaces, queue);
  }
}
