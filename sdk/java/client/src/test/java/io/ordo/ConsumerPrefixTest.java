package io.ordo;

import static io.ordo.FakeNode.take;
import static org.assertj.core.api.Assertions.assertThat;

import io.grpc.ServerServiceDefinition;
import io.grpc.Status;
import io.grpc.stub.ServerCalls;
import java.io.IOException;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import ordo.v1.Admin.GetClusterStatusResponse;
import ordo.v1.AdminServiceGrpc;
import ordo.v1.DeliveryOuterClass;
import ordo.v1.DeliveryOuterClass.DeliverRequest;
import ordo.v1.DeliveryOuterClass.DeliverResponse;
import ordo.v1.DeliveryOuterClass.DeliveredMessage;
import ordo.v1.DeliveryOuterClass.Deliveries;
import ordo.v1.DeliveryOuterClass.Offer;
import ordo.v1.DeliveryOuterClass.Subscribe;
import ordo.v1.DeliveryOuterClass.SubscriptionEnded;
import ordo.v1.DeliveryOuterClass.SubscriptionGranted;
import ordo.v1.DeliveryOuterClass.SubscriptionOwned;
import ordo.v1.DeliveryServiceGrpc;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** The owner of a prefix against a scripted node, with clocks that stand still. */
@Timeout(300)
class ConsumerPrefixTest {
  private static final Position SEVENTH = new Position(UUID.randomUUID(), 1, 7);

  private final FakeNode<DeliverRequest, DeliverResponse> node =
      new FakeNode<>(DeliveryServiceGrpc.getDeliverMethod(), statusAtLevel8());
  private final OrdoClient client = node.client(OrdoClient.builder());
  private final Consumer consumer = client.consumer().clocks(() -> 0, () -> 0).start();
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
    own(
        to -> {
          if (to.interfaceName().equals("w/a")) {
            made.add(consumer.subscribe(to));
          }
        });
    call.send(offers("w/a", "w/a").build());
    Subscribe first = nextSubscribe();
    assertThat(first.getIdleMs()).isEqualTo(60_000);
    int number = first.getSubscription();
    var granted =
        SubscriptionGranted.newBuilder()
            .setEpoch(1)
            .setIncarnation(1)
            .setCheckpoint(7)
            .setInterfaceId(Wire.bytes(SEVENTH.interfaceId()));
    var eighth =
        DeliveryOuterClass.Delivery.newBuilder()
            .setSequence(8)
            .setMessage(DeliveredMessage.getDefaultInstance());
    call.send(
        DeliverResponse.newBuilder()
            .addStates(state(number).setGranted(granted))
            .addDeliveries(
                Deliveries.newBuilder().setSubscription(number).setEpoch(1).addDeliveries(eighth))
            .build());

    try (Batch batch = consumer.poll(1, SharedServerTest.WAIT_MAX)) {
      assertThat(batch.deliveries()).hasSize(1);
      call.send(
          offers("w/a", "w/unwanted")
              .addStates(state(number).setEnded(SubscriptionEnded.getDefaultInstance()))
              .build());
      assertThat(nextYield()).isEqualTo("w/unwanted");
      assertThat(made).hasSize(1);
    }
    assertThat(nextSubscribe().getPosition()).isEqualTo(SEVENTH.toWire().build());
    assertThat(take(made).failure()).isEmpty();
    assertThat(consumer.health().isHealthy()).isTrue();
  }

  @Test
  void anUnreadablePositionIsReadAgainBeforeSubscribing() {
    AtomicBoolean hasFailed = new AtomicBoolean();
    PositionSource source =
        () -> {
          if (!hasFailed.getAndSet(true)) {
            throw new IOException();
          }
          return Optional.of(SEVENTH);
        };
    own(to -> consumer.subscribe(to.position(source)));
    call.send(offers("w/a").build());
    assertThat(nextSubscribe().getPosition()).isEqualTo(SEVENTH.toWire().build());
  }

  @Test
  void aSubscriberThatThrowsDoesNotYield() {
    own(
        to -> {
          if (to.interfaceName().equals("w/a")) {
            throw new IllegalStateException();
          }
        });
    call.send(offers("w/a", "w/unwanted").build());
    assertThat(nextYield()).isEqualTo("w/unwanted");
  }

  private void own(java.util.function.Consumer<SubscribeTo> subscriber) {
    consumer.ownPrefix("w/", "default", subscriber);
    call = node.nextCall().accept();
    assertThat(nextSubscribe().getPrefix()).isEqualTo("w/");
    call.send(
        DeliverResponse.newBuilder()
            .setHeartbeat(1)
            .addStates(state(1).setOwned(SubscriptionOwned.getDefaultInstance()))
            .build());
  }

  private Subscribe nextSubscribe() {
    return call.next(frame -> frame.getSubscribeCount() > 0).getSubscribe(0);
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

  private static ServerServiceDefinition statusAtLevel8() {
    return ServerServiceDefinition.builder(AdminServiceGrpc.SERVICE_NAME)
        .addMethod(
            AdminServiceGrpc.getGetClusterStatusMethod(),
            ServerCalls.asyncUnaryCall(
                (request, response) -> {
                  response.onNext(GetClusterStatusResponse.newBuilder().setFeatureLevel(8).build());
                  response.onCompleted();
                }))
        .build();
  }
}
