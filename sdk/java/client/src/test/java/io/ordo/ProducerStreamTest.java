package io.ordo;

import static io.ordo.SendQueuesTest.payloads;
import static io.ordo.SharedServerTest.await;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import com.google.common.net.InetAddresses;
import com.google.common.util.concurrent.Uninterruptibles;
import io.grpc.Metadata;
import io.grpc.Status;
import java.io.IOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import ordo.v1.Ingest.IngestAccepted;
import ordo.v1.Ingest.IngestRefused;
import ordo.v1.Ingest.IngestRequest;
import ordo.v1.Ingest.IngestResponse;
import ordo.v1.Ingest.IngestResult;
import ordo.v1.IngestServiceGrpc;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** A producer against nodes that respond in ways that a real one cannot be made to. */
@Timeout(300)
class ProducerStreamTest {
  private final FakeNode<IngestRequest, IngestResponse> node =
      new FakeNode<>(IngestServiceGrpc.getIngestMethod());
  private OrdoClient client = node.client(OrdoClient.builder());

  ProducerStreamTest() throws IOException {}

  @AfterEach
  void close() {
    node.close();
    client.close();
  }

  @Test
  void itFollowsALeaderHintAndReportsALeaderThatDoesNotRespond() throws IOException {
    try (var leader = new FakeNode<>(IngestServiceGrpc.getIngestMethod())) {
      var sent = builder().start().sendAsync("a", Message.of("1"));
      node.nextCall().end(Status.UNAVAILABLE, "REASON_NOT_LEADER", leader.address());
      leader.nextCall().end(Status.UNAVAILABLE);
      var report = node.nextCall();
      assertThat(report.metadata.get(Connection.UNREACHABLE_LEADER)).isEqualTo(leader.address());
      report.end(Status.UNAVAILABLE, "REASON_NOT_LEADER", leader.address());
      var call = leader.nextCall().accept();
      assertThat(payloads(call.next())).containsExactly("1");
      call.send(accepted(5));
      assertThat(sent.join()).isEqualTo(new Accepted(5, false));
      assertThat(client.cluster().hint().failure()).isNull();
    }
  }

  @Test
  void onlyAnIdThatTheProducerDrewIsMarkedAsRandom() {
    Producer producer = builder().start();
    Message message = Message.of("1");
    var first = producer.sendAsync("a", message);
    var call = node.nextCall().accept();
    var drawn = call.next().getBatches(0).getMessages(0);
    call.send(accepted(1));
    UUID id = Wire.uuid(drawn.getMessageId());
    var again = producer.sendAsync("a", message.withId(id));
    var given = call.next().getBatches(0).getMessages(0);
    call.send(accepted(1));
    assertThat(again.join()).isEqualTo(first.join());
    assertThat(drawn.getRandomId()).isTrue();
    assertThat(given.getRandomId()).isFalse();
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void withoutDnsItUsesTheLastAddressesAndErrorsNameDns(boolean hangs) {
    var up = new AtomicBoolean(true);
    var ended = new CountDownLatch(hangs ? 1 : 0);
    Resolver.Dns dns =
        name -> {
          if (up.getAndSet(false)) {
            return new InetAddress[] {InetAddresses.forString("127.0.0.1")};
          }
          Uninterruptibles.awaitUninterruptibly(ended);
          throw new UnknownHostException("down");
        };
    var named = OrdoClient.builder().addresses(node.address().replace("127.0.0.1", "localhost"));
    try (var early = named.build();
        var late = named.build()) {
      early.cluster().graceNanos = client.cluster().graceNanos;
      early.cluster().resolver.dns = dns;
      var sent = early.producer().start().sendAsync("a", Message.of("1"));
      node.nextCall().end(Status.UNAVAILABLE);
      var call = node.nextCall().accept();
      call.next();
      call.send(accepted(1));
      assertThat(sent.join().sequence()).isEqualTo(1);

      late.cluster().resolver.dns = dns;
      var producer = late.producer().giveUpAfter(Duration.ofMillis(1)).start();
      assertThatThrownBy(() -> producer.send("a", Message.of("2")))
          .isInstanceOf(UnsentException.class)
          .hasMessageContaining("DNS");
    } finally {
      ended.countDown();
    }
  }

  @Test
  void itLeavesANodeFromBeforeARestore() {
    var sent = builder().start().sendAsync("a", Message.of("1"));
    var restored = node.nextCall().accept(2);
    IngestRequest first = restored.next();
    restored.end(Status.UNAVAILABLE);

    var old = node.nextCall().accept(1);
    assertThat(old.metadata.get(FakeNode.INCARNATION)).isEqualTo("2");
    old.send(accepted(99));

    var again = node.nextCall().accept(2);
    assertThat(again.next()).isEqualTo(first);
    again.send(accepted(1));
    assertThat(sent.join().sequence()).isEqualTo(1);
    assertThat(client.incarnation()).isEqualTo(2);
  }

  @Test
  void itRetriesWithATokenFileThatHasChanged(@TempDir Path directory) throws IOException {
    Path file = Files.writeString(directory.resolve("token"), "first\n");
    client.close();
    client = node.client(OrdoClient.builder().tokenFile(file));
    var sent = builder().start().sendAsync("a", Message.of("1"));
    var refused = node.nextCall();
    Files.writeString(file, "second\n");
    refused.end(Status.UNAUTHENTICATED, "REASON_CREDENTIALS_EXPIRED", "");

    var call = node.nextCall().accept();
    assertThat(
            call.metadata.get(Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER)))
        .isEqualTo("Bearer second");
    call.next();
    call.send(accepted(1));
    assertThat(sent.join().sequence()).isEqualTo(1);
  }

  @Test
  void aReasonOfANewerServerFailsOnlyItsMessage() {
    Producer producer = builder().start();
    var sent = producer.sendAsync("a", Message.of("1"));
    var call = node.nextCall().accept();
    call.next();
    call.send(
        IngestResponse.newBuilder()
            .addResults(
                IngestResult.newBuilder()
                    .setRefused(IngestRefused.newBuilder().setReasonValue(9999)))
            .build());

    SharedServerTest.assertRefused(Reason.UNRECOGNIZED, () -> Waiting.get(sent));
    assertThat(producer.health().state()).isEqualTo(Health.State.CONNECTED);
  }

  @Test
  void theGuardHoldsBackAReplay() {
    AtomicBoolean open = new AtomicBoolean(true);
    AtomicInteger denied = new AtomicInteger();
    Producer producer = builder().guard(() -> open.get() || denied.incrementAndGet() < 0).start();
    var first = producer.sendAsync("a", Message.of("1"));
    var call = node.nextCall().accept();
    call.next();
    open.set(false);
    call.end(Status.UNAVAILABLE);
    var next = node.nextCall().accept();
    await().until(() -> denied.get() > 0);

    var second = producer.sendAsync("a", Message.of("2"));
    int before = denied.get();
    await().until(() -> denied.get() > before + 1);
    open.set(true);
    // One frame has both, so the replay was not written earlier.
    assertThat(payloads(next.next())).containsExactly("1", "2");
    next.send(accepted(1));
    next.send(accepted(2));
    assertThat(first.join().sequence()).isEqualTo(1);
    assertThat(second.join().sequence()).isEqualTo(2);
  }

  @Test
  void aLaterMessageCannotPassTheGuardBeforeAFailureIsSeen() {
    AtomicBoolean open = new AtomicBoolean(true);
    AtomicInteger denied = new AtomicInteger();
    CountDownLatch inCallback = new CountDownLatch(1);
    CountDownLatch mayReturn = new CountDownLatch(1);
    Producer producer = builder().guard(() -> open.get() || denied.incrementAndGet() < 0).start();
    var first =
        producer
            .sendAsync("a", Message.of("1"))
            .whenComplete((accepted, failure) -> {
              inCallback.countDown();
              Uninterruptibles.awaitUninterruptibly(mayReturn);
              open.set(false);
            });
    node.nextCall().end(Status.UNAUTHENTICATED, "REASON_CREDENTIALS_EXPIRED", "");
    Uninterruptibles.awaitUninterruptibly(inCallback);
    assertThat(producer.health().state()).isEqualTo(Health.State.FAILED);

    var second = producer.sendAsync("a", Message.of("2"));
    node.nextCall().accept();
    await().until(() -> producer.health().state() == Health.State.CONNECTED);
    mayReturn.countDown();
    await().until(() -> denied.get() > 0);
    producer.abort();

    assertThatThrownBy(first::join).hasCauseInstanceOf(RefusedException.class);
    assertThatThrownBy(second::join).hasCauseInstanceOf(UnsentException.class);
  }

  @Test
  void closeReportsMessagesWithoutAResult() {
    Producer producer = builder().closeTimeout(Duration.ZERO).start();
    var sent = producer.sendAsync("a", Message.of("1"));
    node.nextCall().accept().next();

    assertThatThrownBy(producer::close)
        .isInstanceOf(OutcomeUnknownException.class)
        .hasMessageContaining("1 messages had no result");
    assertThatThrownBy(sent::join).hasCauseInstanceOf(OutcomeUnknownException.class);
    assertThatThrownBy(() -> producer.send("a", Message.of("2")))
        .isInstanceOf(IllegalStateException.class);
    producer.close();
  }

  @Test
  void itGivesUpWithoutALeaderIfAsked() {
    var sent = builder().giveUpAfter(Duration.ZERO).start().sendAsync("a", Message.of("1"));
    node.nextCall().end(Status.UNAVAILABLE, "REASON_NOT_LEADER", "");
    assertThatThrownBy(sent::join).hasCauseInstanceOf(UnsentException.class);
  }

  @Test
  void aFullQueueBlocksTheSenderUntilAResultArrives() throws InterruptedException {
    Producer producer = builder().queueBytesMax(1024).start();
    var first = producer.sendAsync("a", Message.of(new byte[2000]));
    CompletableFuture<Accepted> second = new CompletableFuture<>();
    Thread sender = new Thread(() -> second.complete(producer.send("a", Message.of("2"))));
    sender.start();
    await().until(() -> sender.getState() == Thread.State.WAITING);

    var call = node.nextCall().accept();
    assertThat(payloads(call.next())).hasSize(1);
    call.send(accepted(1));
    assertThat(payloads(call.next())).containsExactly("2");
    call.send(accepted(2));
    sender.join();
    assertThat(first.join().sequence()).isEqualTo(1);
    assertThat(second.join().sequence()).isEqualTo(2);
  }

  private Producer.Builder builder() {
    return client.producer().dedupMessages(1000);
  }

  private static IngestResponse accepted(long sequence) {
    return IngestResponse.newBuilder()
        .addResults(
            IngestResult.newBuilder()
                .setAccepted(IngestAccepted.newBuilder().setSequence(sequence)))
        .build();
  }
}
