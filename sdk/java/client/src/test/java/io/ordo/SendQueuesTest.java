package io.ordo;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.grpc.Status;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import ordo.v1.Common;
import ordo.v1.Ingest.IngestAccepted;
import ordo.v1.Ingest.IngestBatch;
import ordo.v1.Ingest.IngestRefused;
import ordo.v1.Ingest.IngestRequest;
import ordo.v1.Ingest.IngestResult;
import org.junit.jupiter.api.Test;

class SendQueuesTest {
  private static final long PAUSE = TimeUnit.MILLISECONDS.toNanos(50);

  private SendQueues queues = new SendQueues("", Producer.OnRefusal.RETRY, 1000);

  @Test
  void aNewStreamReplaysInOrderBeforeNewMessages() throws Refusal {
    queue("a", "1", "2", "3");
    long session = queues.nextFrame().getBatches(0).getSession();
    accept(7);
    queue("a", "4");
    queues.streamEnded();

    IngestRequest replay = queues.nextFrame();
    assertThat(payloads(replay)).containsExactly("2", "3", "4");
    assertThat(replay.getBatches(0).getSession()).isEqualTo(session).isNotZero();
    assertThat(replay.getBatches(0).getHeardSequence()).isEqualTo(7);
  }

  @Test
  void aRefusalPausesOnlyItsInterfaceUntilAllItsResultsAreIn() throws Refusal {
    queue("a", "1", "2");
    queues.nextFrame();
    refuse(Common.Reason.REASON_WINDOW_FULL, 1);
    queue("a", "3");
    queue("b", "other");
    queues.openDue(10 * PAUSE);
    assertThat(payloads(queues.nextFrame())).containsExactly("other");

    refuse(Common.Reason.REASON_EARLIER_REFUSED, 2);
    assertThat(queues.openDue(PAUSE - 1)).hasValue(PAUSE);
    assertThat(queues.nextFrame()).isNull();

    queues.openDue(PAUSE);
    IngestRequest again = queues.nextFrame();
    assertThat(payloads(again)).containsExactly("1", "2", "3");
    assertThat(again.getBatches(0).getAfterRefusal()).isEqualTo(2);
  }

  @Test
  void aStreamThatEndsDuringARefusalKeepsTheOrderAndForgetsTheNumber() throws Refusal {
    queue("a", "1", "2");
    queues.nextFrame();
    refuse(Common.Reason.REASON_PAUSED, 1);
    queues.streamEnded();
    queues.openDue(PAUSE);

    IngestRequest again = queues.nextFrame();
    assertThat(payloads(again)).containsExactly("1", "2");
    assertThat(again.getBatches(0).getAfterRefusal()).isZero();
  }

  @Test
  void oneMessageIsInFlightUntilTheLimitIsKnownAndThenHalfOfIt() {
    queues = new SendQueues("", Producer.OnRefusal.RETRY, 0);
    queue("a", "1");
    assertThat(queues.takeUnasked()).isNull();
    queue("a", "2", "3", "4", "5");
    assertThat(payloads(queues.nextFrame())).containsExactly("1");
    assertThat(queues.takeUnasked()).isEqualTo("a");
    assertThat(queues.takeUnasked()).isNull();

    queues.learned("a", 6);
    assertThat(payloads(queues.nextFrame())).containsExactly("2", "3");
    assertThat(queues.nextFrame()).isNull();
  }

  @Test
  void givingUpAReplayedMessageIsAnUnknownOutcome() throws Refusal {
    queues = new SendQueues("", Producer.OnRefusal.GIVE_UP, 1000);
    CompletableFuture<Accepted> replayed = add("a", "1");
    queues.nextFrame();
    queues.streamEnded();
    CompletableFuture<Accepted> fresh = add("b", "2");
    queues.nextFrame();
    refuse(Common.Reason.REASON_PAUSED, 1);
    refuse(Common.Reason.REASON_PAUSED, 2);
    queues.takeFinished().forEach(SendQueues.Entry::complete);

    assertThatThrownBy(replayed::join).hasCauseInstanceOf(OutcomeUnknownException.class);
    assertThatThrownBy(fresh::join).hasCauseInstanceOf(RefusedException.class);
  }

  @Test
  void failingEverythingTellsSentMessagesFromUnsentOnes() {
    CompletableFuture<Accepted> sent = add("a", "1");
    queues.nextFrame();
    CompletableFuture<Accepted> unsent = add("a", "2");

    assertThat(queues.failAll(Refusal.local(Status.Code.CANCELLED, "closed"))).isTrue();
    queues.takeFinished().forEach(SendQueues.Entry::complete);
    assertThatThrownBy(sent::join).hasCauseInstanceOf(OutcomeUnknownException.class);
    assertThatThrownBy(unsent::join).hasCauseInstanceOf(UnsentException.class);
    assertThat(queues.unanswered()).isZero();
    assertThat(queues.nextFrame()).isNull();
  }

  @Test
  void manyInterfacesShareFramesWithinTheLimits() {
    for (int n = 0; n < 25_000; n++) {
      queue("i" + n, "x");
    }
    int frames = 0;
    int messages = 0;
    for (IngestRequest frame = queues.nextFrame(); frame != null; frame = queues.nextFrame()) {
      assertThat(payloads(frame).size()).isLessThanOrEqualTo(Wire.FRAME_ITEMS_MAX);
      frames++;
      messages += payloads(frame).size();
    }
    assertThat(messages).isEqualTo(25_000);
    assertThat(frames).isLessThan(10);
  }

  @Test
  void aLargeMessageTravelsAloneAndIsNotStarved() {
    queue("a", "small");
    queue("b", "x".repeat(2 << 20));
    queue("c", "small");
    for (String name : List.of("a", "b", "c")) {
      assertThat(queues.nextFrame().getBatchesList().stream().map(IngestBatch::getInterface))
          .containsExactly(name);
    }
  }

  @Test
  void aResultWithoutAMessageEndsTheStream() {
    assertThatThrownBy(() -> accept(1))
        .isInstanceOf(Refusal.class)
        .hasMessageContaining("more results");
  }

  private void queue(String name, String... payloads) {
    for (String payload : payloads) {
      var _ = add(name, payload);
    }
  }

  private CompletableFuture<Accepted> add(String name, String payload) {
    SendQueues.Entry entry =
        new SendQueues.Entry(name, Message.of(payload).wire, new CompletableFuture<>());
    queues.add(entry);
    return entry.future;
  }

  private void accept(long sequence) throws Refusal {
    queues.onResult(
        IngestResult.newBuilder()
            .setAccepted(IngestAccepted.newBuilder().setSequence(sequence))
            .build(),
        0);
  }

  private void refuse(Common.Reason reason, long number) throws Refusal {
    queues.onResult(
        IngestResult.newBuilder()
            .setRefused(
                IngestRefused.newBuilder().setReason(reason).setRefusal(number).setRetryAfterMs(50))
            .build(),
        0);
  }

  static List<String> payloads(IngestRequest frame) {
    return frame.getBatchesList().stream()
        .flatMap(batch -> batch.getMessagesList().stream())
        .map(message -> message.getPayload().toStringUtf8())
        .toList();
  }
}
