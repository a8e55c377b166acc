package io.ordo.bridge.tests;

import static io.ordo.bridge.tests.support.Rig.numbers;
import static org.assertj.core.api.Assertions.assertThat;

import com.fasterxml.jackson.databind.JsonNode;
import io.ordo.bridge.tests.support.EachProvider;
import io.ordo.bridge.tests.support.Provider;
import io.ordo.bridge.tests.support.Rig;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import javax.jms.Queue;
import javax.jms.TextMessage;
import org.junit.jupiter.api.extension.RegisterExtension;

/** A stage by request and reply. */
class StageIT {
  @RegisterExtension static final SharedBridge SHARED = new SharedBridge();

  /** Creates the interfaces of these tests, and returns their routes. */
  static String prepare(Rig rig) throws Exception {
    rig.cluster.apply(
        """
        interface = [
          { name = 'enrich', stages = ['enrich'] },
          { name = 'fixed', stages = ['fixed'] },
          { name = 'validate', stages = [{ name = 'validate', backoff_ms = 1 }] },
          { name = 'silent', breaker_failures = 0, stages = [
            { name = 'silent', max_attempts = 1, pause_ms_max = 100 },
          ] },
        ]
        """);
    String settings = "stages = [{ name = 'unanswered', max_attempts = 2, backoff_ms = 1 }]\n";
    rig.cluster.apply(fromGuide("[[interface]]") + settings);
    return route("enrich", "timeout_ms = 600000\nreply_body = 'replace'")
        + route(
            "fixed", "timeout_ms = 600000\nreply_queue = 'fixed.replies'\nreply_body = 'replace'")
        + route(
            "validate",
            """
            timeout_ms = 600000
            reply_body = 'ignore'
            outcome_property = 'verdict'
            outcomes = { INVALID = 'reject', TEST = 'filter', BUSY = 'retry', OK = 'complete' }
            """)
        + route("silent", "timeout_ms = 1000\nreply_body = 'replace'")
        + fromGuide("[[stage]]").replace("validate", "unanswered")
        + "timeout_ms = 500\n";
  }

  /** Returns the guide's TOML block that begins with this line. */
  private static String fromGuide(String firstLine) throws IOException {
    String guide = Files.readString(Path.of("../../../docs/guides/jms-bridge.md"));
    int start = guide.indexOf("\n" + firstLine + "\n");
    return guide.substring(start, guide.indexOf("```", start));
  }

  static String route(String name, String settings) {
    return "[[stage]]\nname = '%1$s'\nqueue = '%1$s'\n%2$s\n".formatted(name, settings);
  }

  @EachProvider
  void repliesInAnyOrderAreDeliveredInOrder(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    rig.cluster.produce("enrich", numbers(1, 5));
    try (var service = new Responder(rig.broker, "enrich")) {
      List<TextMessage> requests = new ArrayList<>();
      while (requests.size() < 5) {
        requests.add(0, service.take());
      }
      for (TextMessage request : requests) {
        assertThat(request.getStringProperty("OrdoIdempotencyKey")).isNotEmpty();
        service.reply(request, request.getText() + "+", Map.of("ward", "north"));
      }
    }

    List<JsonNode> deliveries = rig.cluster.consume("enrich", 5);
    assertThat(deliveries)
        .extracting(each -> each.path("payload").asText())
        .containsExactly("1+", "2+", "3+", "4+", "5+");
    assertThat(deliveries)
        .extracting(each -> each.at("/headers/ward").asText())
        .containsOnly("north");
  }

  @EachProvider
  void aReplyOnAFixedQueueMayNameTheMessageId(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    rig.cluster.produce("fixed", List.of("request"));
    try (var service = new Responder(rig.broker, "fixed")) {
      TextMessage request = service.take();
      assertThat(((Queue) request.getJMSReplyTo()).getQueueName()).isEqualTo("fixed.replies");
      service.reply(request, "another-request", "stray", Map.of());
      service.reply(request, request.getJMSMessageID(), "reply", Map.of());
    }

    assertThat(rig.cluster.consumePayloads("fixed", 1)).containsExactly("reply");
  }

  @EachProvider
  void aPropertyOfTheReplySelectsTheOutcome(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    rig.cluster.produce("validate", List.of("OK", "INVALID", "TEST", "BUSY"));
    try (var service = new Responder(rig.broker, "validate")) {
      for (int answered = 0; answered < 4; answered++) {
        TextMessage request = service.take();
        service.reply(request, "ignored", Map.of("verdict", request.getText()));
      }
      // A reply without the property is a retry too.
      service.reply(service.take(), "ignored", Map.of());
      service.reply(service.take(), "ignored", Map.of("verdict", "OK"));
    }

    assertThat(rig.cluster.consumePayloads("validate", 4)).containsExactly("OK", "", "", "BUSY");
    JsonNode state = rig.cluster.show("validate");
    assertThat(state.required("dead_letters").asInt()).isEqualTo(1);
    assertThat(state.required("filtered").asInt()).isEqualTo(1);
  }

  @EachProvider
  void withoutTheBreakerASilentServiceCostsNoAttempts(Provider provider) throws Exception {
    Rig rig = SHARED.rig(provider);
    rig.cluster.produce("silent", List.of("request"));
    SHARED.bridge(provider).awaitMetric("silent", "timeouts_total", 2);

    // Any request may time out, so the service answers until one reply is in time.
    try (var service = new Responder(rig.broker, "silent")) {
      service.answerAll("reply");
      assertThat(rig.cluster.consumePayloads("silent", 1)).containsExactly("reply");
    }
  }

  @EachProvider
  void withTheRouteOfTheGuideAnUnansweredMessageUsesUpItsAttempts(Provider provider)
      throws Exception {
    Rig rig = SHARED.rig(provider);
    try (var service = new Responder(rig.broker, "unanswered.requests")) {
      service.answerAllBut("throws", "", Map.of("status", "OK"));
      rig.cluster.produce("RAD", List.of("throws", "passes"));

      assertThat(rig.cluster.consumePayloads("RAD", 2)).containsExactly("", "passes");
    }
    assertThat(rig.cluster.show("RAD").required("dead_letters").asInt()).isEqualTo(1);
  }
}
