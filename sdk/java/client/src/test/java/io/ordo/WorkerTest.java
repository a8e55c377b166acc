package io.ordo;

import static io.ordo.FakeNode.take;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.ordo.admin.DeadLetter;
import io.ordo.admin.InterfaceConfig;
import io.ordo.admin.StageConfig;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

class WorkerTest extends SharedServerTest {
  private final Worker.Builder builder = client.worker().interfacePrefix(name);

  @BeforeEach
  void sendOneMessage() {
    admin.createInterface(
        name,
        InterfaceConfig.builder().stage(StageConfig.named("s").maxAttempts(1).build()).build());
    send(Message.of("x"));
  }

  @Test
  void anExceptionIsReportedByItsTypeAlone() {
    builder
        .stage(
            "s",
            assignment -> {
              throw new AssertionError("patient data");
            })
        .start();
    assertThat(failure()).contains("java.lang.AssertionError").doesNotContain("patient data");
  }

  @Test
  void theTextOfAnExceptionIsSentOnRequestAndTruncated() {
    builder
        .sendExceptionText(true)
        .stageAsync(
            "s",
            assignment ->
                CompletableFuture.supplyAsync(() -> {
                  throw new IllegalStateException("é".repeat(2000));
                }))
        .start();
    String reason = failure();
    assertThat(reason).contains("IllegalStateException: éé").doesNotContain("CompletionException");
    assertThat(reason.getBytes(UTF_8).length).isLessThanOrEqualTo(1024);
  }

  @Test
  void routingToNoDestinationIsAFailedAttempt() {
    builder.stage("s", assignment -> Outcome.complete().forDestinations()).start();
    assertThat(failure()).contains("IllegalArgumentException");
  }

  @Test
  void nullIsAFailedAttempt() {
    builder.stage("s", assignment -> null).start();
    assertThat(failure()).contains("returned null");
  }

  @Test
  void aCompletionThatFitsNoFrameIsAFailedAttempt() {
    builder.stage("s", assignment -> Outcome.complete(new byte[31 << 20])).start();
    assertThat(failure()).contains("completion refused");
  }

  @Test
  void anAsynchronousHandlerIsCanceledAtTheTimeLimit() {
    CompletableFuture<Outcome> never = new CompletableFuture<>();
    builder.extendMax(Duration.ofMillis(300)).stageAsync("s", assignment -> never).start();
    assertThat(failure()).contains("interrupted after 300 ms");
    await().until(never::isCancelled);
  }

  @Test
  void aWorkerWhoseThreadsAreAllStuckFailsInsteadOfFailingMessages() {
    send(Message.of("y"));
    CompletableFuture<Outcome> ignoresInterrupts = new CompletableFuture<>();
    Worker worker =
        builder
            .concurrency(1)
            .extendMax(Duration.ofMillis(300))
            .stage("s", assignment -> ignoresInterrupts.join())
            .start();
    assertThatThrownBy(worker::await).hasMessageContaining("ignore their interrupt");
    ignoresInterrupts.complete(Outcome.complete());
    assertThat(admin.listDeadLetters(name)).hasSize(1);
  }

  @Test
  void aHandlerThatClosesTheClientCanStillSend() throws InterruptedException {
    admin.createInterface("out-" + name);
    Producer producer = client.producer().start();
    CompletableFuture<Accepted> sent = new CompletableFuture<>();
    builder
        .stage(
            "s",
            assignment -> {
              client.close();
              sent.complete(producer.send("out-" + name, Message.of("x")));
              return Outcome.complete();
            })
        .start()
        .await();
    assertThat(sent).isCompletedWithValue(new Accepted(1, false));
  }

  @Test
  void asynchronousHandlersFinishInAnyOrder() {
    BlockingQueue<CompletableFuture<Outcome>> calls = new LinkedBlockingQueue<>();
    send(Message.of("y"));
    send(Message.of("z"));
    builder
        .stageAsync(
            "s",
            assignment -> {
              CompletableFuture<Outcome> result = new CompletableFuture<>();
              calls.add(result);
              return result.thenApply(_ -> Outcome.complete(assignment.decode(UTF_8) + "!"));
            })
        .start();
    List<CompletableFuture<Outcome>> waiting = new ArrayList<>();
    for (int n = 0; n < 3; n++) {
      waiting.add(0, take(calls));
    }
    waiting.forEach(result -> result.complete(Outcome.complete()));

    BlockingQueue<String> texts = new LinkedBlockingQueue<>();
    client.consumer().start().subscribe(name, delivery -> texts.add(delivery.decode(UTF_8)));
    assertThat(List.of(take(texts), take(texts), take(texts))).containsExactly("x!", "y!", "z!");
  }

  @Test
  void chainedStagesRunInOneAssignment() {
    String chained = name + "/chained";
    StageConfig first = StageConfig.named("a").lease(Duration.ofMinutes(20)).build();
    StageConfig second = StageConfig.named("b").lease(Duration.ofMinutes(10)).chained(true).build();
    admin.createInterface(
        chained, InterfaceConfig.builder().stages(List.of(first, second)).build());
    assertThat(admin.getInterface(chained).config().stages())
        .extracting(StageConfig::chained)
        .containsExactly(false, true);
    client.producer().start().send(chained, Message.of("x"));
    // Only an assignment with a chain has the shorter lease of the second stage.
    builder
        .stage("a", work -> Outcome.complete(work.lease().toMinutes() + " minutes"))
        .stage("b", work -> Outcome.complete(work.decode(UTF_8) + "!"))
        .start();

    BlockingQueue<String> texts = new LinkedBlockingQueue<>();
    client.consumer().start().subscribe(chained, delivery -> texts.add(delivery.decode(UTF_8)));
    assertThat(take(texts)).isEqualTo("10 minutes!");
  }

  @Test
  void aHandlerCanCloseItsOwnWorker() throws InterruptedException {
    CompletableFuture<Worker> worker = new CompletableFuture<>();
    worker.complete(
        builder
            .stage(
                "s",
                assignment -> {
                  worker.join().close();
                  return Outcome.complete();
                })
            .start());
    worker.join().await();

    assertThat(worker.join().health().state()).isEqualTo(Health.State.CLOSED);
    assertThat(admin.getInterface(name).watermark()).isEqualTo(1);
  }

  @Test
  void theDrainTimeoutInterruptsAHandlerWithoutCountingAnAttempt() {
    BlockingQueue<String> events = new LinkedBlockingQueue<>();
    Worker worker =
        builder
            .drainTimeout(Duration.ofMillis(200))
            .stage(
                "s",
                assignment -> {
                  events.add("started");
                  try {
                    new CountDownLatch(1).await();
                  } finally {
                    events.add("interrupted");
                  }
                  return Outcome.complete();
                })
            .start();
    assertThat(take(events)).isEqualTo("started");
    worker.close();
    assertThat(take(events)).isEqualTo("interrupted");

    BlockingQueue<Integer> attempts = new LinkedBlockingQueue<>();
    client
        .worker()
        .interfacePrefix(name)
        .stage(
            "s",
            assignment -> {
              attempts.add(assignment.attempts());
              return Outcome.complete();
            })
        .start();
    assertThat(take(attempts)).isZero();
  }

  private String failure() {
    List<DeadLetter> deadLetters =
        await().until(() -> admin.listDeadLetters(name).toList(), found -> !found.isEmpty());
    assertThat(deadLetters.get(0).cause()).isEqualTo(DeadLetter.Cause.ATTEMPTS);
    return deadLetters.get(0).reason();
  }
}
