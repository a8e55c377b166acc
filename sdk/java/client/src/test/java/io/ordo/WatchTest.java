package io.ordo;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.ordo.admin.InterfaceConfig;
import io.ordo.junit.OrdoServer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class WatchTest extends SharedServerTest {
  @Test
  void aNewWatchContinuesFromTheCursor() throws Exception {
    admin.createInterface(name, InterfaceConfig.builder().stages(name).build());
    UUID id = UUID.randomUUID();
    send(Message.of("good").withId(id));
    send(Message.of("unwanted"));
    client
        .worker()
        .stage(name, a -> a.sequence() == 1 ? Outcome.complete() : Outcome.filter("test"))
        .start();
    client.consumer().start().subscribe(name, delivery -> {});
    await().until(() -> admin.getInterface(name).destination("default").checkpoint() == 2);

    String cursor;
    try (Watch watch = client.watch(name, Watch.FROM_START)) {
      WatchEvent event = watch.next();
      assertThat(event.kind()).isEqualTo(WatchEvent.Kind.DELIVERED);
      assertThat(event.messageId()).isEqualTo(id);
      assertThat(event.reason()).isEmpty();
      cursor = watch.cursor();
    }
    try (Watch watch = client.watch(name, cursor)) {
      WatchEvent event = watch.next();
      assertThat(event.sequence()).isEqualTo(2);
      assertThat(event.reason()).contains(SkipReason.FILTERED);
      assertThat(watch.poll(Duration.ZERO)).isEmpty();
    }
  }

  @Test
  void aWatchFromNowSurvivesARestart() throws Exception {
    try (OrdoServer server = OrdoServer.start();
        OrdoClient own = OrdoClient.connect(server.address());
        Watch watch = own.watch(name, Watch.FROM_NOW)) {
      own.admin().timeout(WAIT_MAX).createInterface(name);
      Producer producer = own.producer().start();
      producer.send(name, Message.of("before"));
      server.run("consume", name, "--count", "1");
      while (watch.cursor().isEmpty()) {
        assertThat(watch.poll(Duration.ZERO)).isEmpty();
        Thread.sleep(10);
      }

      server.kill();
      assertThat(watch.poll(Duration.ofMillis(50))).isEmpty();
      server.restart();
      producer.send(name, Message.of("after"));
      server.run("consume", name, "--count", "1");
      assertThat(watch.next().sequence()).isEqualTo(2);
    }
  }

  @Test
  void anInvalidCursorIsAnError() {
    try (Watch watch = client.watch(name, "yesterday")) {
      assertRefused(Reason.INVALID_FIELD, watch::next);
    }
  }

  @Test
  void tlsToAPlaintextClusterIsAnError(@TempDir Path directory) {
    Path certificates = directory.resolve("certificates");
    ordo.server().run("cert", "init", "--dir", certificates.toString(), "--node", "1=127.0.0.1");
    OrdoClient.Builder builder = OrdoClient.builder().addresses(ordo.address());
    try (OrdoClient secured = builder.ca(certificates.resolve("ca.crt")).build();
        Watch watch = secured.watch(name, Watch.FROM_NOW)) {
      assertThatThrownBy(watch::next)
          .isInstanceOf(UnsentException.class)
          .hasMessageContaining("TLS");
    }
  }

  @Test
  void closingTheWatchOrItsClientEndsAWaitingRead() {
    Watch first = client.watch(name, Watch.FROM_NOW);
    assertEndsRead(first, first::close);
    assertEndsRead(client.watch(name, Watch.FROM_NOW), client::close);
  }

  private static void assertEndsRead(Watch watch, Runnable close) {
    FutureTask<WatchEvent> read = new FutureTask<>(watch::next);
    new Thread(read).start();
    await().until(() -> !watch.cursor().isEmpty());
    close.run();
    assertThatThrownBy(read::get).hasCauseInstanceOf(IllegalStateException.class);
  }
}
