package io.ordo;

import static io.ordo.FakeNode.take;
import static org.assertj.core.api.Assertions.assertThat;

import io.grpc.Status;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import ordo.v1.DeliveryOuterClass;
import ordo.v1.DeliveryOuterClass.DeliverRequest;
import ordo.v1.DeliveryOuterClass.DeliverResponse;
import ordo.v1.DeliveryOuterClass.DeliveredMessage;
import ordo.v1.DeliveryOuterClass.Deliveries;
import ordo.v1.DeliveryOuterClass.Offer;
import ordo.v1.DeliveryOuterClass.PositionQuery;
import ordo.v1.DeliveryOuterClass.StoredPosition;
import ordo.v1.DeliveryOuterClass.Subscribe;
import ordo.v1.DeliveryOuterClass.SubscriptionEnded;
import ordo.v1.DeliveryOuterClass.SubscriptionGranted;
import ordo.v1.DeliveryOuterClass.SubscriptionOwned;
import ordo.v1.DeliveryOuterClass.SubscriptionWaiting;
import ordo.v1.DeliveryServiceGrpc;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** The owner of a prefix against a scripted node, with a clock that the test moves. */
@Timeout(300)
class ConsumerPrefixTest {
  private static final Position SEVENTH = new Position(UUID.randomUUID(), 1, 7);
  private static final StoredPosition AT_SEVENTH =
      StoredPosition.newBuilder().setPosition(SEVENTH.toWire()).build();
  private static final StoredPosition NONE = StoredPosition.getDefaultInstance();
  private static final StoredPosition UNKNOWN =
      StoredPosition.newBuilder().setIsUnknown(true).build();

  private final FakeNode<DeliverRequest, DeliverResponse> node =
      new FakeNode<>(DeliveryServiceGrpc.getDeliverMethod());
  private final OrdoClient client = node.client(OrdoClient.builder());
  private final AtomicLong nanos = new AtomicLong();
  private final Consumer consumer = client.consumer().clocks(nanos::get, () -> 0).start();
  private FakeNode.Call<DeliverRequest, DeliverResponse> call;

  ConsumerPrefixTest() throws IOException {}

  @AfterEach
  void close() {
    call.end(Status.UNAUTHENTICATED, "REASON_CREDENTIALS_REVOKED", "");
    client.close();
    node.close();
  }

  @Test
  void anOfferWaitsForThePreviousSubscriptionAndPresentsItsPosition() throws InterruptedException {
    BlockingQueue<Subscription> made = new LinkedBlockingQueue<>();
    own(to -> {
      if (to.interfaceName().equals("w/a")) {
        made.add(consumer.subscribe(to));
      }
    });
    call.send(offers("w/a", "w/a").build());
    Subscribe first = nextSubscribe();
    assertThat(first.getIdleMs()).isEqualTo(60_000);
    int number = first.getSubscription();
    call.send(granted(number).addDeliveries(eighth(number)).build());

    try (Batch batch = consumer.poll(1, SharedServerTest.WAIT_MAX)) {
      assertThat(batch.deliveries()).hasSize(1);
      call.send(queries("w/b", "w/a").build());
      assertThat(nextPositions()).containsExactly(NONE, AT_SEVENTH);
      call.send(
          offers("w/a", "w/unwanted")
              .addStates(state(number).setEnded(SubscriptionEnded.getDefaultInstance()))
              .build());
      assertThat(nextYield()).isEqualTo("w/unwanted");
      assertThat(made).hasSize(1);
    }
    assertThat(nextSubscribe().getPosition()).isEqualTo(SEVENTH.toWire().build());
    call.send(queries("w/a").build());
    assertThat(nextPositions()).containsExactly(AT_SEVENTH);
    assertThat(take(made).failure()).isEmpty();
    assertThat(consumer.health().isHealthy()).isTrue();
  }

  @Test
  void anUnreadablePositionCostsThePrefixAndIsReadAgainBeforeSubscribing() {
    AtomicBoolean hasFailed = new AtomicBoolean();
    BlockingQueue<Position> results = new LinkedBlockingQueue<>();
    ownWith((destination, names) -> {
      if (!hasFailed.getAndSet(true)) {
        nanos.addAndGet(TimeUnit.SECONDS.toNanos(10));
        throw new IOException();
      }
      return Map.of("w/a", take(results));
    });
    call.send(offers("w/a").build());
    assertThat(nextUnsubscribes()).containsExactly(1);
    results.add(SEVENTH);
    Subscribe request = nextSubscribe();
    assertThat(request.getPosition()).isEqualTo(SEVENTH.toWire().build());
    assertThat(request.getStoresPositions()).isTrue();
  }

  @Test
  void aFormerOwnerReturnsEachGrantOnceNoDeliveryIsInFlight() throws InterruptedException {
    own(consumer::subscribe);
    int suspended = accept("w/suspended");
    int busy = accept("w/busy");
    int late = accept("w/late");
    call.send(granted(suspended).build());
    call.send(granted(busy).addDeliveries(eighth(busy)).build());

    try (Batch batch = consumer.poll(1, SharedServerTest.WAIT_MAX)) {
      assertThat(batch.deliveries()).hasSize(1);
      var waiting = state(1).setWaiting(SubscriptionWaiting.getDefaultInstance());
      call.send(DeliverResponse.newBuilder().addStates(waiting).build());
      assertThat(nextUnsubscribes()).containsExactly(suspended);
      call.send(granted(late).build());
      assertThat(nextUnsubscribes()).containsExactly(late);
      assertThat(batch.deliveries().get(0).isAborted()).isFalse();
    }
    assertThat(nextUnsubscribes()).containsExactly(busy);
  }

  @Test
  void queriesShareOneReadWhichCountsOnlyInTimeAndOnItsStream() {
    BlockingQueue<List<String>> reads = new LinkedBlockingQueue<>();
    BlockingQueue<Map<String, Position>> late = new LinkedBlockingQueue<>();
    ownWith((destination, names) -> {
      reads.add(names);
      return switch (names.get(0)) {
        case "w/failing" -> throw new IOException();
        case "w/slow" -> take(late);
        default -> Map.of("w/a", SEVENTH);
      };
    });
    call.send(
        queries("w/b", "w/a")
            .addPositionQueries(PositionQuery.newBuilder().setSubscription(9))
            .build());
    assertThat(nextPositions()).containsExactly(NONE, AT_SEVENTH, UNKNOWN);
    assertThat(take(reads)).containsExactly("w/b", "w/a");

    call.send(queries("w/slow").build());
    take(reads);
    nanos.addAndGet(TimeUnit.SECONDS.toNanos(30));
    assertThat(nextPositions()).containsExactly(UNKNOWN);

    call.send(queries("w/slow").build());
    take(reads);
    call.end(Status.UNAVAILABLE);
    grantPrefix(true);
    late.addAll(List.of(Map.of(), Map.of()));
    nanos.addAndGet(TimeUnit.SECONDS.toNanos(30));
    consumer.checkPositions();
    assertThat(
            call.next(frame -> frame.getCheckPositions() || frame.getPositionsCount() > 0)
                .getPositionsList())
        .isEmpty();
    call.send(queries("w/failing").build());
    assertThat(nextPositions()).containsExactly(UNKNOWN);
  }

  @Test
  void aStoreIsCheckedEveryFiveMinutes() {
    ownWith((destination, names) -> Map.of());
    for (int round = 0; round < 2; round++) {
      nanos.addAndGet(TimeUnit.MINUTES.toNanos(5));
      call.next(DeliverRequest::getCheckPositions);
    }
  }

  @Test
  void aStoreIsCheckedAfterAnOutage() throws InterruptedException {
    ownWith((destination, names) -> Map.of(names.get(0), SEVENTH));
    int failing = accept("w/a");
    int passing = accept("w/b");
    call.send(granted(failing).addDeliveries(eighth(failing)).build());
    try (Batch batch = consumer.poll(1, SharedServerTest.WAIT_MAX)) {
      batch.answer(batch.deliveries().get(0), Answer.unavailable(Duration.ZERO, "down"));
    }
    assertThat(call.next(frame -> frame.getAnswersCount() > 0).getCheckPositions()).isFalse();

    call.send(granted(passing).addDeliveries(eighth(passing)).build());
    try (Batch batch = consumer.poll(1, SharedServerTest.WAIT_MAX)) {
      batch.ack(batch.deliveries().get(0));
    }
    call.next(DeliverRequest::getCheckPositions);
  }

  @Test
  void aSubscriberThatThrowsDoesNotYield() {
    own(to -> {
      if (to.interfaceName().equals("w/a")) {
        throw new IllegalStateException();
      }
    });
    call.send(offers("w/a", "w/unwanted").build());
    assertThat(nextYield()).isEqualTo("w/unwanted");
  }

  private void own(java.util.function.Consumer<SubscribeTo> subscriber) {
    consumer.ownPrefix("w/", "default", subscriber);
    grantPrefix(false);
  }

  private void ownWith(PositionStore store) {
    consumer.ownPrefix("w/", "default", store, consumer::subscribe);
    grantPrefix(true);
  }

  private void grantPrefix(boolean storesPositions) {
    call = node.nextCall().accept();
    Subscribe claim = nextSubscribe();
    assertThat(claim.getPrefix()).isEqualTo("w/");
    assertThat(claim.getStoresPositions()).isEqualTo(storesPositions);
    call.send(
        DeliverResponse.newBuilder()
            .setHeartbeat(1)
            .addStates(state(1).setOwned(SubscriptionOwned.getDefaultInstance()))
            .build());
  }

  private Subscribe nextSubscribe() {
    return call.next(frame -> frame.getSubscribeCount() > 0).getSubscribe(0);
  }

  /** Offers an interface, and returns the number of the subscription to it. */
  private int accept(String name) {
    call.send(offers(name).build());
    return nextSubscribe().getSubscription();
  }

  private List<Integer> nextUnsubscribes() {
    return call.next(frame -> frame.getUnsubscribeCount() > 0).getUnsubscribeList();
  }

  private static DeliverResponse.Builder granted(int number) {
    var granted =
        SubscriptionGranted.newBuilder()
            .setEpoch(1)
            .setIncarnation(1)
            .setCheckpoint(7)
            .setInterfaceId(Wire.bytes(SEVENTH.interfaceId()));
    return DeliverResponse.newBuilder().addStates(state(number).setGranted(granted));
  }

  private static Deliveries.Builder eighth(int number) {
    var eighth =
        DeliveryOuterClass.Delivery.newBuilder()
            .setSequence(8)
            .setMessage(DeliveredMessage.getDefaultInstance());
    return Deliveries.newBuilder().setSubscription(number).setEpoch(1).addDeliveries(eighth);
  }

  private List<StoredPosition> nextPositions() {
    return call.next(frame -> frame.getPositionsCount() > 0).getPositionsList();
  }

  private static DeliverResponse.Builder queries(String... names) {
    DeliverResponse.Builder frame = DeliverResponse.newBuilder();
    for (String name : names) {
      frame.addPositionQueries(
          PositionQuery.newBuilder()
              .setSubscription(1)
              .setInterface(name)
              .setInterfaceId(Wire.bytes(SEVENTH.interfaceId())));
    }
    return frame;
  }

  private String nextYield() {
    return call.next(frame -> frame.getYieldsCount() > 0).getYields(0).getInterface();
  }

  private static DeliveryOuterClass.SubscriptionState.Builder state(int number) {
    return DeliveryOuterClass.SubscriptionState.newBuilder().setSubscription(number);
  }

  private static DeliverResponse.Builder offers(String... names) {
    DeliverResponse.Builder frame = DeliverResponse.newBuilder();
    for (String name : names) {
      frame.addOffers(
          Offer.newBuilder()
              .setSubscription(1)
              .setInterface(name)
              .setInterfaceId(Wire.bytes(SEVENTH.interfaceId())));
    }
    return frame;
  }
}
