package io.ordo;

import static io.ordo.FakeNode.take;
import static io.ordo.SharedServerTest.WAIT_MAX;
import static io.ordo.SharedServerTest.await;
import static org.assertj.core.api.Assertions.assertThat;

import io.grpc.Status;
import java.io.IOException;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import ordo.v1.Common;
import ordo.v1.DeliveryOuterClass;
import ordo.v1.DeliveryOuterClass.AnswerResult;
import ordo.v1.DeliveryOuterClass.DeliverRequest;
import ordo.v1.DeliveryOuterClass.DeliverResponse;
import ordo.v1.DeliveryOuterClass.DeliveredMessage;
import ordo.v1.DeliveryOuterClass.Deliveries;
import ordo.v1.DeliveryOuterClass.SubscriptionGranted;
import ordo.v1.DeliveryServiceGrpc;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** A consumer against a scripted node, with clocks that only the test advances. */
@Timeout(300)
class ConsumerStreamTest {
  private static final UUID INTERFACE = UUID.randomUUID();

  private final AtomicLong nanos = new AtomicLong();
  private final AtomicLong wallMillis = new AtomicLong();
  private final FakeNode<DeliverRequest, DeliverResponse> node =
      new FakeNode<>(DeliveryServiceGrpc.getDeliverMethod());
  private final OrdoClient client = node.client(OrdoClient.builder());
  private final Consumer consumer = client.consumer().clocks(nanos::get, wallMillis::get).start();
  private final BlockingQueue<String> events = new LinkedBlockingQueue<>();
  private final BlockingQueue<Answer> answers = new LinkedBlockingQueue<>();
  private final Subscription subscription =
      consumer.subscribeAnswering(SubscribeTo.of("a"), this::handle);
  private FakeNode.Call<DeliverRequest, DeliverResponse> call;

  ConsumerStreamTest() throws IOException {}

  @AfterEach
  void close() {
    call.end(Status.UNAUTHENTICATED, "REASON_CREDENTIALS_REVOKED", "");
    SharedServerTest.assertRefused(Reason.CREDENTIALS_REVOKED, consumer::await);
    client.close();
    node.close();
  }

  @Test
  void nothingStartsBeforeTheFirstEcho() {
    DeliverRequest first = accept();
    call.send(granted(1, 1).addDeliveries(deliveries(1, 1)).build());
    await().until(() -> subscription.state() == Subscription.State.GRANTED);
    assertThat(subscription.grant()).isEmpty();
    assertThat(events).isEmpty();

    call.send(DeliverResponse.newBuilder().setHeartbeat(first.getHeartbeat()).build());
    assertThat(take(events)).isEqualTo("1/1");
  }

  @Test
  void withTheBreakerAPauseGrowsOnlyWhileOthersPass() {
    Duration least = Duration.ofSeconds(1);
    Duration usual = Duration.ofSeconds(60);
    start(1);
    assertThat(subscription.outagePause(least, usual)).isEqualTo(usual);
    DeliverResponse.Builder response = granted(2, 1);
    DeliveryOuterClass.SubscriptionState.Builder state = response.getStates(0).toBuilder();
    state.setGranted(state.getGranted().toBuilder().setHasBreaker(true));
    call.send(response.setStates(0, state).build());
    await().until(() -> subscription.isEpoch(2));
    assertThat(subscription.outagePause(least, usual)).isEqualTo(least);

    OutagePauses pauses = new OutagePauses();
    Subscription other = new Subscription(null, 2, SubscribeTo.of("b"), null);
    assertThat(pauses.failed(subscription, least, usual)).isEqualTo(least);
    pauses.forget(new Subscription(null, 3, SubscribeTo.of("c").receiver("archive"), null), true);
    assertThat(pauses.failed(subscription, least, usual)).isEqualTo(least);
    pauses.forget(other, true);
    assertThat(pauses.failed(subscription, least, usual)).isEqualTo(usual);
    assertThat(pauses.failed(other, least, usual)).hasSeconds(15);
  }

  /** A suspended machine's monotonic clock stands still, and its wall clock does not. */
  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void withoutEchoesTheHandlerIsInterruptedBeforeAnotherConsumerCanStart(boolean suspended)
      throws InterruptedException {
    start(1, 2);
    Grant grant = subscription.awaitGrant(WAIT_MAX).orElseThrow();
    advance(2_999, suspended);
    assertThat(grant.mayBegin()).isTrue();
    advance(1, suspended);
    assertThat(grant.mayBegin()).isFalse();
    assertThat(grant.isLost()).isFalse();

    advance(1_600, suspended);
    assertThat(take(events)).isEqualTo("interrupted");
    assertThat(grant.isLost()).isTrue();

    // The answer of the aborted handler does not count, so the message is the next one again.
    while (events.isEmpty()) {
      DeliverRequest frame = call.next();
      assertThat(frame.getAnswersList()).isEmpty();
      call.send(DeliverResponse.newBuilder().setHeartbeat(frame.getHeartbeat()).build());
    }
    assertThat(take(events)).isEqualTo("1/1");
    assertThat(grant.isLost()).isTrue();
  }

  @Test
  void aDeliveryHandledAcrossAReconnectIsNotHandledAgain() {
    start(1);
    call.end(Status.UNAVAILABLE);
    DeliverRequest first = accept();
    call.send(
        granted(2, 1)
            .setHeartbeat(first.getHeartbeat())
            .addDeliveries(deliveries(2, 1, 2))
            .build());
    answers.add(Answer.ack());

    assertThat(take(events)).isEqualTo("1/2");
    DeliveryOuterClass.Answer ack = nextAnswer();
    assertThat(ack.getEpoch()).isEqualTo(2);
    assertThat(ack.getSequence()).isEqualTo(1);

    call.end(Status.UNAVAILABLE);
    assertThat(accept().getSubscribe(0).getPosition().getSequence()).isEqualTo(1);
  }

  @Test
  void aRestoreAbortsTheDeliveryInFlightAndItsSequenceIsUsedAgain() {
    start(1);
    call.end(Status.UNAVAILABLE);
    DeliverRequest first = accept();
    call.send(
        granted(2, 2).setHeartbeat(first.getHeartbeat()).addDeliveries(deliveries(2, 1)).build());

    assertThat(take(events)).isEqualTo("interrupted");
    assertThat(take(events)).isEqualTo("2/1");

    // Nothing was handled since the restore, which may be repeated.
    call.end(Status.UNAVAILABLE);
    assertThat(accept().getSubscribe(0).getPosition().getIncarnation()).isEqualTo(1);
  }

  @Test
  void aRejectionBeyondTheCapOfDeadLettersBecomesAPause() {
    start(1, 2);
    answers.add(Answer.reject("no"));
    assertThat(nextAnswer().hasReject()).isTrue();
    call.send(
        DeliverResponse.newBuilder()
            .addResults(
                AnswerResult.newBuilder()
                    .setSubscription(1)
                    .setReason(Common.Reason.REASON_CAP_REACHED))
            .build());

    DeliveryOuterClass.Answer again = nextAnswer();
    assertThat(again.getSequence()).isEqualTo(1);
    assertThat(again.getUnavailable().getAfterMs()).isEqualTo(Duration.ofMinutes(1).toMillis());
    assertThat(events).isEmpty();
  }

  /** Like a careless handler, it acknowledges after an interrupt. */
  private Answer handle(Delivery delivery) {
    events.add(delivery.position().incarnation() + "/" + delivery.sequence());
    try {
      return answers.take();
    } catch (InterruptedException e) {
      events.add("interrupted");
      return Answer.ack();
    }
  }

  /** Accepts the next stream, and returns its first frame. */
  private DeliverRequest accept() {
    call = node.nextCall().accept();
    return call.next();
  }

  /** Grants the subscription, and waits until the handler has the first of these sequences. */
  private void start(long... sequences) {
    long heartbeat = accept().getHeartbeat();
    call.send(
        granted(1, 1).setHeartbeat(heartbeat).addDeliveries(deliveries(1, sequences)).build());
    assertThat(take(events)).isEqualTo("1/1");
  }

  private DeliveryOuterClass.Answer nextAnswer() {
    return call.next(frame -> frame.getAnswersCount() > 0).getAnswers(0);
  }

  private void advance(long millis, boolean suspended) {
    if (suspended) {
      wallMillis.addAndGet(millis);
    } else {
      nanos.addAndGet(TimeUnit.MILLISECONDS.toNanos(millis));
    }
  }

  private static DeliverResponse.Builder granted(long epoch, int incarnation) {
    SubscriptionGranted.Builder granted =
        SubscriptionGranted.newBuilder()
            .setEpoch(epoch)
            .setIncarnation(incarnation)
            .setInterfaceId(Wire.bytes(INTERFACE));
    return DeliverResponse.newBuilder()
        .addStates(
            DeliveryOuterClass.SubscriptionState.newBuilder()
                .setSubscription(1)
                .setGranted(granted));
  }

  private static Deliveries.Builder deliveries(long epoch, long... sequences) {
    Deliveries.Builder deliveries = Deliveries.newBuilder().setSubscription(1).setEpoch(epoch);
    for (long sequence : sequences) {
      deliveries.addDeliveries(
          DeliveryOuterClass.Delivery.newBuilder()
              .setSequence(sequence)
              .setMessage(DeliveredMessage.getDefaultInstance()));
    }
    return deliveries;
  }
}
