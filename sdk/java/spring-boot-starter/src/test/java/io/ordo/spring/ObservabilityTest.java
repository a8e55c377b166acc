package io.ordo.spring;

import static io.opentelemetry.api.common.AttributeKey.longKey;
import static io.opentelemetry.api.common.AttributeKey.stringKey;
import static io.ordo.spring.Support.application;
import static io.ordo.spring.Support.eventually;
import static java.util.concurrent.CompletableFuture.supplyAsync;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Timer;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import io.opentelemetry.api.OpenTelemetry;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.context.Scope;
import io.opentelemetry.sdk.OpenTelemetrySdk;
import io.opentelemetry.sdk.testing.exporter.InMemorySpanExporter;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.data.SpanData;
import io.opentelemetry.sdk.trace.export.SimpleSpanProcessor;
import io.ordo.Accepted;
import io.ordo.Admin;
import io.ordo.Answer;
import io.ordo.Assignment;
import io.ordo.Batch;
import io.ordo.Consumer;
import io.ordo.Delivery;
import io.ordo.Message;
import io.ordo.OrdoClient;
import io.ordo.OrdoObserver;
import io.ordo.Outcome;
import io.ordo.Producer;
import io.ordo.Reason;
import io.ordo.RefusedException;
import io.ordo.SubscribeTo;
import io.ordo.admin.InterfaceConfig;
import io.ordo.junit.OrdoServer;
import io.ordo.opentelemetry.OrdoTracing;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

/** Spans and meters, with OpenTelemetry's SDK and a node. */
@Timeout(300)
class ObservabilityTest {
  private final InMemorySpanExporter exporter = InMemorySpanExporter.create();
  private final OpenTelemetry openTelemetry =
      OpenTelemetrySdk.builder()
          .setTracerProvider(
              SdkTracerProvider.builder()
                  .addSpanProcessor(SimpleSpanProcessor.create(exporter))
                  .build())
          .build();
  private final SimpleMeterRegistry registry = new SimpleMeterRegistry();

  @Test
  void oneTraceLeadsThroughEachStageToTheConsumerWithoutContents() {
    observed()
        .withPropertyValues("ordo.auto-startup=false", "ordo.send-exception-text=true")
        .withBean(Pipeline.class)
        .run(context -> {
          context
              .getBean(Admin.class)
              .createInterface(
                  "traced", InterfaceConfig.builder().stages("check", "enrich").build());
          context.getBean(OrdoHandlers.class).start();
          UUID id = UUID.randomUUID();
          Message message =
              Message.of("secret").withId(id).withKey("secret").withHeader("ward", "secret");
          Span request = openTelemetry.getTracer("test").spanBuilder("request").startSpan();
          try (Scope scope = request.makeCurrent()) {
            context.getBean(Producer.class).send("traced", message);
          }
          eventually().until(() -> spans("deliver").size() == 1);
          context.getBean(OrdoHandlers.class).stop();

          assertThat(exporter.getFinishedSpanItems())
              .allSatisfy(span -> {
                assertThat(span.getTraceId()).isEqualTo(request.getSpanContext().getTraceId());
                assertThat(span.getAttributes().asMap())
                    .containsEntry(stringKey("messaging.system"), "ordo")
                    .containsEntry(
                        stringKey("messaging.operation.name"), span.getName().replaceAll(" .*", ""))
                    .containsEntry(
                        stringKey("messaging.operation.type"),
                        span.getName().equals("send") ? "send" : "process")
                    .containsEntry(stringKey("server.address"), "127.0.0.1")
                    .containsKey(longKey("server.port"))
                    .containsEntry(stringKey("messaging.destination.name"), "traced")
                    .containsEntry(stringKey("messaging.message.id"), id.toString())
                    .containsEntry(longKey("ordo.sequence"), 1L);
                assertThat(span.toString()).doesNotContain("secret");
              })
              .map(ObservabilityTest::summary)
              .containsExactlyInAnyOrder(
                  "send PRODUCER UNSET accepted",
                  "process check CONSUMER ERROR check 1 retry java.lang.IllegalStateException",
                  "process check CONSUMER UNSET check 2 complete",
                  "process enrich CONSUMER UNSET enrich 1 complete",
                  "deliver CONSUMER UNSET default 1 ack");
          SpanData deliver = spans("deliver").get(0);
          assertThat(deliver.getParentSpanId()).isEqualTo(spans("send").get(0).getSpanId());
          assertThat(context.getBean(Pipeline.class).current)
              .containsExactly(spans("process enrich").get(0).getSpanId(), deliver.getSpanId());

          assertThat(count("send", "outcome", "accepted")).isEqualTo(1);
          assertThat(count("process", "error", "java.lang.IllegalStateException")).isEqualTo(1);
          assertThat(count("process", "stage", "enrich")).isEqualTo(1);
          assertThat(count("deliver", "destination", "default")).isEqualTo(1);
          assertThat(registry.get("ordo.client.active").gauges())
              .hasSize(3)
              .allMatch(gauge -> gauge.value() == 0);
          assertThat(registry.getMetersAsString()).doesNotContain("secret", "traced");
        });
  }

  @Test
  void aMessageResentUnderANewSpanOrWithoutOneIsADuplicate() {
    try (OrdoClient plain = OrdoClient.connect(OrdoServer.shared().address());
        OrdoClient traced = tracedClient().build()) {
      plain.admin().timeout(Duration.ofMinutes(2)).createInterface("resent");
      Producer without = plain.producer().start();
      Producer with = traced.producer().start();
      Message full = Message.of("as many headers as allowed");
      for (int n = 0; n < 64; n++) {
        full = full.withHeader("h" + n, "v");
      }
      List<Message> messages = new ArrayList<>();
      // The digest's algorithm differs by the length of its input.
      for (int bytes : new int[] {0, 8, 100, 200, 100_000}) {
        messages.add(Message.of("x".repeat(bytes)));
      }
      messages.add(Message.of("x").withHeaders(Map.of("ward", "Müller", "a", "b")));
      messages.add(Message.of("x").knownBy(new byte[] {1}));
      messages.add(Message.of("x").withHeader("traceparent", "its own"));
      messages.add(Message.of("x").withHeader("h", "v".repeat(16 * 1024 - 1)));
      messages.add(full);

      for (Message each : messages) {
        Message message = each.withId(UUID.randomUUID());
        Accepted again = new Accepted(with.send("resent", message).sequence(), true);
        assertThat(with.send("resent", message)).isEqualTo(again);
        assertThat(without.send("resent", message)).isEqualTo(again);
      }
      Message message = Message.of("x").withId(UUID.randomUUID());
      with.send("resent", message);
      assertThatThrownBy(() -> with.send("resent", message.withHeader("a", "b")))
          .isInstanceOfSatisfying(
              RefusedException.class,
              e -> assertThat(e.reason()).isEqualTo(Reason.CONFLICTING_PAYLOAD));
    }
    assertThat(spans("send")).map(SpanData::getTraceId).doesNotHaveDuplicates();
    assertThat(spans("send"))
        .map(ObservabilityTest::summary)
        .contains("send PRODUCER UNSET duplicate")
        .endsWith("send PRODUCER ERROR failed io.ordo.RefusedException");
  }

  @Test
  void anOrderCarriesItsTraceAndCanBeFinishedAgainUnderANewSpan() {
    try (OrdoClient client = tracedClient().build()) {
      client.admin().timeout(Duration.ofMinutes(2)).createInterface("parts");
      var order = client.orders().timeout(Duration.ofMinutes(2)).begin("parts", UUID.randomUUID());
      order.add("a", "x");
      assertThat(order.finish(1)).isEqualTo(1);
      client.consumer().start().subscribe("parts", delivery -> {});
      eventually().until(() -> !spans("deliver").isEmpty());

      assertThat(spans("deliver").get(0).getParentSpanId())
          .isEqualTo(spans("send").get(0).getSpanId());
      assertThat(order.finish(1)).isEqualTo(1);
    }
  }

  @Test
  void eachPolledDeliveryHasASpanAndABrokenObserverChangesNothing() throws Exception {
    OrdoObserver broken =
        operation -> {
          throw new IllegalStateException();
        };
    try (OrdoClient client = tracedClient().observer(broken).build()) {
      client.admin().timeout(Duration.ofMinutes(2)).createInterface("polled");
      Producer producer = client.producer().start();
      IntStream.range(0, 4).forEach(n -> producer.send("polled", Message.of("x")));
      Consumer consumer = client.consumer().start();
      consumer.subscribe(SubscribeTo.of("polled"));
      for (boolean answered = false; !answered; ) {
        exporter.reset();
        try (Batch batch = consumer.poll(4, Duration.ofSeconds(1))) {
          answered = batch.deliveries().size() == 4;
          if (answered) {
            batch.ack(batch.deliveries().get(1));
            batch.answer(batch.deliveries().get(2), Answer.reject("secret"));
          }
        }
      }
    }
    assertThat(spans("deliver"))
        .allMatch(span -> span.getParentSpanContext().isValid())
        .map(ObservabilityTest::summary)
        .containsExactly(
            "deliver CONSUMER UNSET default 1 ack",
            "deliver CONSUMER UNSET default 1 ack",
            "deliver CONSUMER ERROR default 1 reject reject",
            "deliver CONSUMER UNSET default 1 aborted");
  }

  @Test
  void theNumberOfMetersDoesNotGrowWithInterfacesOrStages() {
    List<String> names =
        IntStream.range(0, OrdoMetrics.STEPS_MAX + 3).mapToObj(n -> "many-" + n).toList();
    try (OrdoClient client =
        OrdoClient.builder()
            .addresses(OrdoServer.shared().address())
            .observer(new OrdoMetrics(registry))
            .build()) {
      Admin admin = client.admin().timeout(Duration.ofMinutes(2));
      var worker = client.worker();
      Producer producer = client.producer().start();
      for (String name : names) {
        admin.createInterface(name, InterfaceConfig.builder().stages(name).build());
        worker.stage(name, work -> Outcome.complete());
        var _ = producer.sendAsync(name, Message.of("x"));
      }
      worker.start();
      eventually().until(() -> count("process", "outcome", "complete") >= names.size());
    }
    assertThat(registry.get("ordo.client.send").timers()).hasSize(1);
    assertThat(registry.get("ordo.client.process").tag("outcome", "complete").timers())
        .hasSize(OrdoMetrics.STEPS_MAX + 1);
  }

  @Test
  void bothAreOffWithoutTheirBeansOrByAProperty() {
    for (ApplicationContextRunner off :
        List.of(
            application(),
            observed()
                .withPropertyValues("ordo.tracing.enabled=false", "ordo.metrics.enabled=false"))) {
      off.run(
          context -> assertThat(context.getBeanProvider(OrdoObserver.class).stream()).isEmpty());
    }
  }

  private ApplicationContextRunner observed() {
    return application()
        .withBean(OpenTelemetry.class, () -> openTelemetry)
        .withBean(MeterRegistry.class, () -> registry);
  }

  private OrdoClient.Builder tracedClient() {
    return OrdoClient.builder()
        .addresses(OrdoServer.shared().address())
        .observer(OrdoTracing.create(openTelemetry));
  }

  private List<SpanData> spans(String name) {
    return exporter.getFinishedSpanItems().stream()
        .filter(it -> it.getName().equals(name))
        .toList();
  }

  private long count(String timer, String tag, String value) {
    return registry.find("ordo.client." + timer).tag(tag, value).timers().stream()
        .mapToLong(Timer::count)
        .sum();
  }

  private static String summary(SpanData span) {
    StringBuilder text =
        new StringBuilder(
            span.getName() + " " + span.getKind() + " " + span.getStatus().getStatusCode());
    for (var key :
        List.of(
            stringKey("ordo.stage"),
            stringKey("ordo.destination"),
            longKey("ordo.attempt"),
            stringKey("ordo.outcome"),
            stringKey("error.type"))) {
      Object value = span.getAttributes().get(key);
      text.append(value == null ? "" : " " + value);
    }
    return text.toString();
  }

  static class Pipeline {
    final List<String> current = new CopyOnWriteArrayList<>();

    @OrdoWorker(stage = "check")
    void check(Assignment work) {
      if (work.attempts() == 0) {
        throw new IllegalStateException("secret");
      }
    }

    @OrdoWorker(stage = "enrich")
    CompletableFuture<Outcome> enrich() {
      current.add(Span.current().getSpanContext().getSpanId());
      return supplyAsync(() -> Outcome.complete("secret too").withHeader("bed", "secret"));
    }

    @OrdoConsumer("traced")
    void receive(Delivery delivery) {
      current.add(Span.current().getSpanContext().getSpanId());
    }
  }
}
