package io.ordo;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatIllegalStateException;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.IntStream;
import java.util.stream.LongStream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

class ProducerTest extends SharedServerTest {
  @BeforeEach
  void createInterface() {
    admin.createInterface(name);
  }

  @Test
  void flushWaitsForMessagesThatGetTheirSequencesInOrder() {
    Producer producer = client.producer().start();
    assertThat(producer.health().state()).isEqualTo(Health.State.IDLE);
    List<CompletableFuture<Accepted>> sent =
        IntStream.range(0, 1200)
            .mapToObj(n -> producer.sendAsync(name, Message.of("m" + n)))
            .toList();
    producer.flush();

    assertThat(sent).allMatch(CompletableFuture::isDone);
    assertThat(sent.stream().mapToLong(future -> future.join().sequence()).toArray())
        .isEqualTo(LongStream.rangeClosed(1, 1200).toArray());
  }

  @Test
  void waitingForAFutureInACallbackFailsAtOnce() {
    AtomicBoolean open = new AtomicBoolean();
    Producer producer = client.producer().guard(open::get).start();
    var first = producer.sendAsync(name, Message.of("1"));
    var last =
        first.thenCompose(accepted -> {
          var second = producer.sendAsync(name, Message.of("2"));
          assertThatIllegalStateException().isThrownBy(second::join);
          assertThatIllegalStateException().isThrownBy(second::get);
          assertThatIllegalStateException().isThrownBy(() -> second.get(1, TimeUnit.DAYS));
          assertThatIllegalStateException().isThrownBy(second.thenApply(Accepted::sequence)::join);
          assertThat(first.join()).isEqualTo(accepted);
          assertThat(producer.send(name, Message.of("3")).sequence()).isEqualTo(3);
          return second;
        });
    // Only now, so that the callback runs on the producer's thread.
    open.set(true);

    await().until(last::isDone);
    assertThat(last.join().sequence()).isEqualTo(2);
  }

  @Test
  void aHeaderWithAnEmptyValueIsDelivered() {
    send(Message.of("x").withHeader("bed", ""));
    CompletableFuture<Map<String, String>> headers = new CompletableFuture<>();
    client.consumer().start().subscribe(name, delivery -> headers.complete(delivery.headers()));

    await().until(headers::isDone);
    assertThat(headers.join()).isEqualTo(Map.of("bed", ""));
  }

  @Test
  void anIdIsAcceptedOnce() {
    Producer producer = client.producer().start();
    UUID id = UUID.randomUUID();
    assertThat(
            producer.send(
                name, Message.of("x").withId(id).withHeader("a", "1").withHeader("b", "2")))
        .isEqualTo(new Accepted(1, false));
    assertThat(
            producer.send(
                name, Message.of("x").withId(id).withHeader("b", "2").withHeader("a", "1")))
        .isEqualTo(new Accepted(1, true));
    assertThatThrownBy(() -> producer.send(name, Message.of("secret").withId(id)))
        .hasMessageNotContaining("secret")
        .isInstanceOfSatisfying(
            RefusedException.class, error -> assertThat(error.conflictingSequence()).hasValue(1));
  }

  @Test
  void anIdentityMakesDifferentContentsADuplicate() {
    Producer producer = client.producer().start();
    UUID id = UUID.randomUUID();
    byte[] identity = {1, 2, 3};
    producer.send(name, Message.of("sent at 1").withId(id).knownBy(identity));
    assertThat(producer.send(name, Message.of("sent at 2").withId(id).knownBy(identity)))
        .isEqualTo(new Accepted(1, true));
    assertThat(producer.send(name, Message.of("3").withId(id).knownBy(identity).withKey("other")))
        .isEqualTo(new Accepted(1, true, false, true));
  }

  @Test
  void aNumberedProducerLearnsOfAGap() {
    Producer producer = client.producer().name("his").start();
    producer.send(name, Message.of("x").numbered(1));
    assertThatThrownBy(() -> producer.send(name, Message.of("x").numbered(3)))
        .isInstanceOfSatisfying(
            RefusedException.class,
            error -> assertThat(error.expectedProducerSequence()).hasValue(2));
    assertThatThrownBy(() -> producer.send(name, Message.of("x")))
        .isInstanceOf(IllegalArgumentException.class);
  }

  @Test
  void anImpossibleMessageFailsAlone() {
    Producer producer = client.producer().start();
    assertRefused(Reason.INVALID_FIELD, () -> producer.send("", Message.of("x")));
    assertRefused(
        Reason.UNKNOWN_INTERFACE, () -> producer.send(name + "-missing", Message.of("x")));
    assertRefused(Reason.TOO_LARGE, () -> producer.send(name, Message.of(new byte[31 << 20])));
    assertThat(producer.send(name, Message.of("x").withHeaders(Map.of())).sequence()).isEqualTo(1);
  }

  @Test
  void closingTheClientWaitsForQueuedMessages() {
    CompletableFuture<Accepted> sent =
        client.producer().closeTimeout(WAIT_MAX).start().sendAsync(name, Message.of("x"));
    client.close();
    assertThat(sent).isCompletedWithValue(new Accepted(1, false));
    assertThatThrownBy(() -> client.producer().start()).isInstanceOf(IllegalStateException.class);
  }

  @Test
  void anInterruptEndsTheWaitAndStaysSet() {
    Producer producer = client.producer().guard(() -> false).start();
    Thread.currentThread().interrupt();
    assertThatThrownBy(() -> producer.send(name, Message.of("x")))
        .isInstanceOf(UnsentException.class);
    assertThat(Thread.interrupted()).isTrue();
  }
}
