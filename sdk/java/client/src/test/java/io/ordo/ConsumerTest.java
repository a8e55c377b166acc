package io.ordo;

import static io.ordo.FakeNode.take;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import com.google.common.util.concurrent.Uninterruptibles;
import io.ordo.admin.InterfaceConfig;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;

class ConsumerTest extends SharedServerTest {
  private final Consumer consumer = client.consumer().closeTimeout(WAIT_MAX).start();
  private final BlockingQueue<Delivery> seen = new LinkedBlockingQueue<>();

  @Test
  void aDeliveryHasWhatWasSentAndShowsNoneOfIt() {
    UUID interfaceId = admin.createInterface(name).id();
    UUID id = UUID.randomUUID();
    send(Message.of("secret é").withId(id).withKey("secret key").withHeader("h", "secret value"));
    consumer.subscribe(name, seen::add);

    Delivery delivery = take(seen);
    assertThat(delivery.decode(UTF_8)).isEqualTo("secret é");
    assertThat(delivery.keyText()).isEqualTo("secret key");
    assertThat(delivery.headers()).isEqualTo(Map.of("h", "secret value"));
    assertThat(delivery.messageId()).isEqualTo(id);
    assertThat(delivery.position()).isEqualTo(new Position(interfaceId, 1, 1));
    assertThat(delivery.toString()).doesNotContain("secret");
    consumer.close();
    assertThat(checkpoint()).isEqualTo(1);
  }

  @Test
  void aPrefixOutlivesAnInterfaceAndPassesOnWhenItsOwnerCloses() {
    BlockingQueue<Subscription> made = new LinkedBlockingQueue<>();
    PrefixSubscription first =
        consumer.ownPrefix(name, "default", to -> made.add(consumer.subscribe(to, seen::add)));
    await().until(first::isOwner);
    Consumer standby = client.consumer().start();
    PrefixSubscription second =
        standby.ownPrefix(name, "default", to -> standby.subscribe(to, seen::add));
    await().until(second::isStandby);
    await().until(() -> standby.health().state() == Health.State.CONNECTED);

    admin.createInterface(name);
    send(Message.of("one"));
    assertThat(take(seen).decode(UTF_8)).isEqualTo("one");
    await().until(() -> checkpoint() == 1);
    admin.deleteInterface(name);
    await().until(take(made).whenEnded()::isDone);
    await().until(() -> consumer.health().state() == Health.State.CONNECTED);

    consumer.close();
    await().until(second::isOwner);
    admin.createInterface(name);
    send(Message.of("two"));
    assertThat(take(seen).decode(UTF_8)).isEqualTo("two");
  }

  @Test
  void skipMarkersReachOnlyHandlersThatAskForThem() {
    admin.createInterface(
        name, InterfaceConfig.builder().stages("s").destinations("default", "all").build());
    client
        .worker()
        .interfacePrefix(name)
        .stage(
            "s",
            a -> a.decode(UTF_8).equals("keep") ? Outcome.complete() : Outcome.filter("unwanted"))
        .start();
    List.of("drop", "keep", "drop").forEach(text -> send(Message.of(text)));

    consumer.subscribe(name, seen::add);
    await().until(() -> checkpoint() == 3);
    assertThat(take(seen).decode(UTF_8)).isEqualTo("keep");
    assertThat(seen).isEmpty();

    consumer.subscribe(SubscribeTo.of(name).destination("all").skipMarkers(true), seen::add);
    Delivery marker = take(seen);
    assertThat(marker.skip()).contains(new Skip(SkipReason.FILTERED, false));
    assertThatThrownBy(marker::payload).isInstanceOf(IllegalStateException.class);
  }

  @Test
  void thePositionSourceSaysWhereToContinue() {
    UUID id = createWith("1", "2", "3");
    consumer.subscribe(
        SubscribeTo.of(name).position(() -> Optional.of(new Position(id, 1, 2))), seen::add);
    assertThat(take(seen).decode(UTF_8)).isEqualTo("3");
  }

  @Test
  void aHoldStopsTheDestinationUntilItIsResumed() {
    createWith("1");
    BlockingQueue<Answer> answers =
        new LinkedBlockingQueue<>(
            List.of(Answer.hold("lab:2575 refuses the login", false), Answer.ack()));
    consumer.subscribeAnswering(SubscribeTo.of(name), delivery -> answers.remove());
    await().until(() -> admin.getInterface(name).destination("default").held());
    assertThat(answers).hasSize(1);

    admin.resumeDelivery(name, "default");
    await().until(() -> checkpoint() == 1);
  }

  @Test
  void aFailedSubscriptionIsReportedAndTheOthersContinue() {
    createWith("1");
    BlockingQueue<OrdoException> failures = new LinkedBlockingQueue<>();
    consumer.subscribe(SubscribeTo.of(name + "-missing").onFailure(failures::add));
    assertThat(take(failures).reason()).isEqualTo(Reason.UNKNOWN_INTERFACE);
    assertThat(consumer.health().state()).isNotEqualTo(Health.State.FAILED);

    consumer.subscribe(name + "-missing", seen::add);
    assertRefused(Reason.UNKNOWN_INTERFACE, consumer::await);
    assertThat(consumer.health().state()).isEqualTo(Health.State.FAILED);

    consumer.subscribe(name, seen::add);
    assertThat(take(seen).decode(UTF_8)).isEqualTo("1");
  }

  @Test
  void aStandbyGetsTheGrantOnlyAfterTheHolderHasLetGo() throws InterruptedException {
    createWith();
    Subscription holder = consumer.subscribe(SubscribeTo.of(name));
    Grant grant = holder.awaitGrant(WAIT_MAX).orElseThrow();
    CountDownLatch notified = new CountDownLatch(1);
    CountDownLatch stopped = new CountDownLatch(1);
    grant.onLost(() -> {
      notified.countDown();
      Uninterruptibles.awaitUninterruptibly(stopped);
    });
    holder.close();
    notified.await();
    assertThat(grant.mayBegin()).isFalse();

    Subscription standby = client.consumer().start().subscribe(SubscribeTo.of(name));
    await().until(() -> standby.state() == Subscription.State.WAITING);
    stopped.countDown();
    assertThat(standby.awaitGrant(WAIT_MAX).orElseThrow().epoch()).isGreaterThan(grant.epoch());
    holder.whenEnded().join();
    assertThat(admin.getInterface(name).destination("default").holder()).isEqualTo("consumer");
  }

  @Test
  void aClosedSubscriptionCanBeMadeAgainAtOnce() {
    createWith("1");
    Subscription first = consumer.subscribe(name, seen::add);
    assertThatThrownBy(() -> consumer.subscribe(name, seen::add))
        .isInstanceOf(IllegalStateException.class);
    assertThat(take(seen).decode(UTF_8)).isEqualTo("1");

    first.close();
    consumer.subscribe(name, seen::add);
    send(Message.of("2"));
    assertThat(take(seen).decode(UTF_8)).isEqualTo("2");
  }

  @Test
  void aBatchLeavesItsUnansweredDeliveriesToTheNextPoll() throws InterruptedException {
    createWith("1", "2", "3");
    consumer.subscribe(SubscribeTo.of(name));
    try (Batch batch = pollExactly(3)) {
      Delivery last = batch.deliveries().get(2);
      assertThatThrownBy(() -> batch.answer(last, Answer.reject("no")))
          .isInstanceOf(IllegalStateException.class);
      assertThat(consumer.poll(10, Duration.ZERO).deliveries()).isEmpty();
      batch.ack(batch.deliveries().get(0));
    }
    try (Batch batch = pollExactly(2)) {
      assertThat(batch.deliveries()).extracting(d -> d.decode(UTF_8)).containsExactly("2", "3");
      assertThat(batch.deliveries().get(0).attempts()).isZero();
      batch.answer(batch.deliveries().get(0), Answer.retry(Duration.ZERO, "busy"));
      // This must not pass over the message that failed.
      batch.ackAll();
    }
    try (Batch batch = pollExactly(1)) {
      assertThat(batch.deliveries().get(0).decode(UTF_8)).isEqualTo("2");
      assertThat(batch.deliveries().get(0).attempts()).isEqualTo(1);
    }
  }

  @Test
  void aSkipMarkerThatIsNotAcknowledgedVoidsTheRestOfItsBatch() throws InterruptedException {
    admin.createInterface(name, InterfaceConfig.builder().stages("s").build());
    client
        .worker()
        .interfacePrefix(name)
        .stage("s", a -> a.sequence() == 1 ? Outcome.filter("unwanted") : Outcome.complete())
        .start();
    List.of("1", "2").forEach(text -> send(Message.of(text)));
    consumer.subscribe(SubscribeTo.of(name).skipMarkers(true));
    try (Batch batch = pollExactly(2)) {
      batch.answer(batch.deliveries().get(0), Answer.unavailable(Duration.ZERO, "down"));
      batch.ackAll();
    }
    try (Batch batch = pollExactly(2)) {
      assertThat(batch.deliveries()).extracting(Delivery::sequence).containsExactly(1L, 2L);
    }
  }

  @Test
  void moreSubscriptionsThanFitAFrameArePolledInOrder() throws InterruptedException {
    pollMany(1_100);
  }

  @Test
  @Tag("long")
  void twentyFiveThousandSubscriptionsArePolledInOrder() throws InterruptedException {
    pollMany(25_000);
  }

  private void pollMany(int interfaces) throws InterruptedException {
    List<String> names = IntStream.range(0, interfaces).mapToObj(n -> name + "/" + n).toList();
    admin.createInterfaces(names, InterfaceConfig.defaults());
    names.forEach(each -> consumer.subscribe(SubscribeTo.of(each)));
    try (Producer producer = client.producer().dedupMessages(1000).closeTimeout(WAIT_MAX).start()) {
      for (String text : List.of("1", "2")) {
        for (String each : names) {
          var _ = producer.sendAsync(each, Message.of(text));
        }
      }
    }
    Map<String, List<String>> texts = new HashMap<>();
    for (int received = 0; received < 2 * interfaces; ) {
      try (Batch batch = consumer.poll(500, WAIT_MAX)) {
        assertThat(batch.deliveries().size()).isBetween(1, 500);
        batch
            .deliveries()
            .forEach(delivery ->
                texts
                    .computeIfAbsent(delivery.interfaceName(), key -> new ArrayList<>())
                    .add(delivery.decode(UTF_8)));
        received += batch.deliveries().size();
        batch.ackAll();
      }
    }
    consumer.close();

    assertThat(texts.values()).hasSize(interfaces).containsOnly(List.of("1", "2"));
    assertThat(admin.listInterfaces(name))
        .allMatch(info -> info.destination("default").checkpoint() == 2);
  }

  /** Polls until one batch has this many deliveries. */
  private Batch pollExactly(int count) throws InterruptedException {
    Batch batch = consumer.poll(count, WAIT_MAX);
    while (batch.deliveries().size() < count) {
      batch.close();
      batch = consumer.poll(count, WAIT_MAX);
    }
    return batch;
  }

  private UUID createWith(String... texts) {
    UUID id = admin.createInterface(name).id();
    List.of(texts).forEach(text -> send(Message.of(text)));
    return id;
  }

  private long checkpoint() {
    return admin.getInterface(name).destination("default").checkpoint();
  }
}
