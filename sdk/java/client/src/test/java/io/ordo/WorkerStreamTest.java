package io.ordo;

import static io.ordo.FakeNode.take;
import static io.ordo.SharedServerTest.await;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Map.entry;
import static org.assertj.core.api.Assertions.assertThat;

import com.google.protobuf.ByteString;
import io.grpc.Status;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.LinkedBlockingQueue;
import ordo.v1.Common;
import ordo.v1.Work.WorkAssignment;
import ordo.v1.Work.WorkChainedOutcome;
import ordo.v1.Work.WorkChainedStage;
import ordo.v1.Work.WorkExtend;
import ordo.v1.Work.WorkHello;
import ordo.v1.Work.WorkReport;
import ordo.v1.Work.WorkRequest;
import ordo.v1.Work.WorkResponse;
import ordo.v1.Work.WorkResult;
import ordo.v1.WorkServiceGrpc;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** A worker against a scripted node, which assigns the stage a with the chain b, c. */
@Timeout(300)
class WorkerStreamTest {
  private static final UUID KEY_OF_B = UUID.randomUUID();
  private static final int HOUR_MS = 3_600_000;

  /** A call of a handler, whose outcome the test chooses. */
  private record Running(Assignment work, CompletableFuture<Outcome> result, Thread thread) {}

  private final FakeNode<WorkRequest, WorkResponse> node =
      new FakeNode<>(WorkServiceGrpc.getWorkMethod());
  private final List<String> observed = new CopyOnWriteArrayList<>();
  private final OrdoClient client = node.client(OrdoClient.builder().observer(this::observe));
  private final Worker.Builder builder = client.worker().concurrency(1);
  private final BlockingQueue<Running> running = new LinkedBlockingQueue<>();
  private Worker worker;
  private FakeNode.Call<WorkRequest, WorkResponse> call;

  WorkerStreamTest() throws IOException {}

  @AfterEach
  void close() {
    worker.abort();
    client.close();
    node.close();
  }

  @Test
  void eachStageGetsTheResultOfTheOneBeforeAndAllShareOneReport() {
    BlockingQueue<Assignment> inputs = new LinkedBlockingQueue<>();
    Outcome first = Outcome.complete("one").withKey("k").withHeader("x", "").withHeader("y", "3");
    Map<String, Outcome> outcomes =
        Map.of(
            "a", first,
            "b", Outcome.complete().withHeader("x", "4"),
            "c", Outcome.unavailable(Duration.ofSeconds(1), "db:5432"));
    outcomes.forEach((stage, outcome) ->
        builder.stage(
            stage,
            work -> {
              inputs.add(work);
              return outcome;
            }));
    worker = builder.start();
    assertThat(connect().getChains()).isTrue();
    assign(HOUR_MS);

    WorkReport report = report();
    assertThat(report.getStage()).isEqualTo("a");
    assertThat(report.getTurn()).isEqualTo(7);
    assertThat(report.getComplete()).isEqualTo(first.wire.getComplete());
    assertThat(stages(report)).containsExactly("b", "c");
    assertThat(report.getChain(1).getUnavailable().getStageGeneration()).isEqualTo(5);
    assertThat(take(inputs).attempts()).isEqualTo(2);
    Assignment b = take(inputs);
    assertThat(b.idempotencyKey()).isEqualTo(KEY_OF_B);
    assertThat(List.of(b.attempts(), b.deferrals(), b.deferState().length)).containsOnly(0);
    Assignment c = take(inputs);
    assertThat(List.of(c.stage(), c.decode(UTF_8), c.keyText())).containsExactly("c", "one", "k");
    assertThat(c.headers()).containsExactly(entry("y", "3"), entry("empty", ""), entry("x", "4"));
    await().until(() -> observed.size() == 9);
    assertThat(String.join(", ", observed))
        .isEqualTo("a 3, a complete, a left, b 1, b complete, b left, c 1, c unavailable, c left");
  }

  @Test
  void aFailureEndsTheChainAndAnInvalidReportIsRetriedWithoutIt() {
    start(HOUR_MS);
    Running a = take(running);
    await().until(() -> observed.contains("a left"));
    a.result().complete(Outcome.complete());
    Running b = take(running);
    assertThat(b.thread().getName()).startsWith("ordo-worker-");
    b.result().completeExceptionally(new IOException("patient data"));

    WorkReport report = report();
    assertThat(stages(report)).containsExactly("b");
    assertThat(report.getChain(0).getRetry().getReason()).contains("IOException");
    answer(Common.Reason.REASON_TOO_LARGE);
    WorkReport retry = report();
    assertThat(retry.hasRetry()).isTrue();
    assertThat(stages(retry)).isEmpty();
  }

  @Test
  void anOutcomeThatDoesNotFitIsLeftOut() {
    start(HOUR_MS);
    Outcome half = Outcome.complete().forDestinations(Collections.nCopies(25_000, "d"));
    take(running).result().complete(half);
    take(running).result().complete(half);

    WorkReport report = report();
    assertThat(report.hasComplete()).isTrue();
    assertThat(stages(report)).isEmpty();
    assertThat(running).isEmpty();
  }

  @Test
  void anAutomaticExtensionEndsTheChain() {
    start(30);
    assertThat(extension().getRunningStage()).isEqualTo("a");
    take(running).result().complete(Outcome.complete());
    assertThat(stages(report())).isEmpty();
  }

  @Test
  void extensionsAndHoldsNameTheRunningStage() {
    start(HOUR_MS);
    take(running).result().complete(Outcome.complete());
    Running b = take(running);
    assertRunsB(reconnect().getHolds(0));
    b.work().extend();
    assertRunsB(extension());
    b.result().complete(Outcome.complete());

    WorkReport report = report();
    assertThat(stages(report)).containsExactly("b");
    assertRunsB(reconnect().getHolds(0));
    assertThat(report()).isEqualTo(report);
  }

  @Test
  void aDrainFinishesTheChain() {
    start(HOUR_MS);
    take(running).result().complete(Outcome.complete());
    Running b = take(running);
    CompletableFuture<Void> closed = CompletableFuture.runAsync(worker::close);
    long heartbeat = call.next(WorkRequest::getDrain).getHeartbeat();
    call.send(WorkResponse.newBuilder().setHeartbeat(heartbeat).build());
    b.result().complete(Outcome.complete());
    take(running).result().complete(Outcome.complete());

    assertThat(stages(report())).containsExactly("b", "c");
    answer(Common.Reason.REASON_UNSPECIFIED);
    closed.join();
  }

  @Test
  void anAbortCancelsTheChainedStage() {
    start(HOUR_MS);
    take(running).result().complete(Outcome.complete());
    Running b = take(running);
    worker.abort();
    await().until(() -> observed.contains("b aborted"));
    assertThat(b.result()).isCancelled();
  }

  private OrdoObserver.Observation observe(Operation operation) {
    String stage = operation.step();
    observed.add(stage + " " + operation.attempt());
    return new OrdoObserver.Observation() {
      @Override
      public void end(OrdoObserver.Result result) {
        observed.add(stage + " " + result.outcome());
      }

      @Override
      public Runnable enter() {
        return () -> observed.add(stage + " left");
      }
    };
  }

  private void start(int leaseMs) {
    for (String stage : List.of("a", "b", "c")) {
      builder.stageAsync(
          stage,
          work -> {
            CompletableFuture<Outcome> result = new CompletableFuture<>();
            running.add(new Running(work, result, Thread.currentThread()));
            return result;
          });
    }
    worker = builder.start();
    connect();
    assign(leaseMs);
  }

  private WorkHello connect() {
    call = node.nextCall().accept();
    return call.next().getHello();
  }

  private WorkHello reconnect() {
    call.end(Status.UNAVAILABLE);
    return connect();
  }

  private void assign(int leaseMs) {
    WorkAssignment.Builder assignment =
        WorkAssignment.newBuilder()
            .setStage("a")
            .setTurn(7)
            .setLeaseMs(leaseMs)
            .setAttempts(2)
            .setDeferrals(1)
            .setDeferState(ByteString.copyFromUtf8("state"))
            .addAllHeaders(Wire.headerList(Map.of("x", "1")))
            .addAllHeaders(Wire.headerList(Map.of("y", "2")))
            .addAllHeaders(Wire.headerList(Map.of("empty", "")))
            .addChain(
                WorkChainedStage.newBuilder().setStage("b").setIdempotencyKey(Wire.bytes(KEY_OF_B)))
            .addChain(WorkChainedStage.newBuilder().setStage("c").setStageGeneration(5));
    call.send(WorkResponse.newBuilder().addAssignments(assignment).build());
  }

  private WorkReport report() {
    return call.next(frame -> frame.getReportsCount() > 0).getReports(0);
  }

  private WorkExtend extension() {
    return call.next(frame -> frame.getExtendsCount() > 0).getExtends(0);
  }

  private void answer(Common.Reason reason) {
    call.send(
        WorkResponse.newBuilder().addResults(WorkResult.newBuilder().setReason(reason)).build());
  }

  private static List<String> stages(WorkReport report) {
    return report.getChainList().stream().map(WorkChainedOutcome::getStage).toList();
  }

  private static void assertRunsB(WorkExtend name) {
    assertThat(List.of(name.getStage(), name.getRunningStage())).containsExactly("a", "b");
  }
}
