package io.ordo.examples;

import static io.ordo.examples.Outbox.execute;
import static java.util.concurrent.TimeUnit.MINUTES;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import io.ordo.Admin;
import io.ordo.Message;
import io.ordo.OrdoClient;
import io.ordo.Producer;
import io.ordo.admin.InterfaceConfig;
import io.ordo.examples.migration.Postgres;
import io.ordo.examples.migration.Scope;
import io.ordo.junit.OrdoServer;
import java.lang.ProcessBuilder.Redirect;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/**
 * Runs the outbox on PostgreSQL, with the guide's SQL. Locks stop the unchanged relay at each step.
 */
@Timeout(600)
class OutboxIT {
  private static final String BLOCK_READ = "LOCK outbox_cursor";
  private static final String BLOCK_MOVE = "LOCK outbox_cursor IN SHARE MODE";
  private static final String BLOCKED =
      "SELECT min(pid) FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE NOT granted AND backend_type = 'client backend'";
  private static final String SENT = "SELECT sent FROM outbox_cursor";

  private static Scope scope;
  private static Postgres postgres;

  private final OrdoServer ordo = OrdoServer.shared();
  private final OrdoClient client = OrdoClient.connect(ordo.address());
  private final Admin admin = client.admin().timeout(Duration.ofMinutes(2));
  private final List<Process> relays = new ArrayList<>();
  private Connection db;

  @BeforeAll
  static void startPostgres() throws Exception {
    scope = new Scope();
    postgres = new Postgres(scope);
  }

  @AfterAll
  static void stopPostgres() {
    scope.close();
  }

  @BeforeEach
  void createTables() throws Exception {
    db = postgres.connect();
    execute(db, "DROP SCHEMA public CASCADE; CREATE SCHEMA public");
    String guide = Files.readString(Path.of("../../../docs/guides/outbox.md"));
    execute(db, guide.split("```(sql)?", -1)[1]);
    execute(db, "CREATE TABLE orders (id serial, customer text, item text)");
    createInterface();
  }

  @AfterEach
  void cleanUp() {
    relays.forEach(relay -> relay.destroyForcibly().onExit().join());
    admin.deleteInterface("orders", true);
    client.close();
  }

  @Test
  void rowsArriveInTheOrderOfTheirCommits() throws Exception {
    try (Connection slow = postgres.connect()) {
      slow.setAutoCommit(false);
      // It has the lowest row id and transaction id.
      execute(slow, "INSERT INTO orders (item) VALUES ('b')");
      order("a");
      execute(slow, "SELECT outbox_add('orders', '', 'b')");
      assertThat(drain()).isEqualTo(1);
      slow.commit();
      execute(slow, "SELECT outbox_add('orders', '', 'rolled back')");
      slow.rollback();
    }
    order("c");
    drain();
    assertThat(received()).isEqualTo("abc");
  }

  @Test
  void aRelayThatIsKilledAtEveryStepSendsEachRowOnce() throws Exception {
    record Step(String lock, boolean executes, long accepted, long sent) {}
    order("a", "b", "c");
    for (Step step :
        List.of(
            new Step(BLOCK_READ, false, 0, 0),
            new Step(BLOCK_READ, true, 0, 0),
            new Step(BLOCK_MOVE, true, 1, 1),
            new Step(BLOCK_MOVE, false, 2, 1))) {
      stoppedRelay(step.lock(), step.executes()).destroyForcibly().waitFor();
      assertThat(admin.getInterface("orders").lastSequence()).isEqualTo(step.accepted());
      assertThat(value(SENT)).isEqualTo(step.sent());
    }
    // More than 16 other sessions make the interface forget the unconfirmed row's id.
    for (int i = 0; i < 20; i++) {
      try (Producer other = client.producer().start()) {
        other.send("orders", Message.of("x"));
      }
    }
    assertThat(received()).isEqualTo("ab" + "x".repeat(20));
    drain();
    assertThat(received()).isEqualTo("c");
  }

  @Test
  void aFrozenRelayThatWakesUpRepeatsNothing() throws Exception {
    order("a", "b", "c", "d", "e");
    Process frozen = stoppedRelay(BLOCK_READ, true);
    drain();
    assertThat(received()).isEqualTo("abcde");
    order("f");
    signal(frozen, "CONT");
    eventually(() -> value(SENT) == 6);
    assertThat(received()).isEqualTo("f");
  }

  @Test
  void aRefusedRowIsNotOvertakenAndCanBeRepaired() throws Exception {
    order("a", "b".repeat(2000), "c");
    assertThatThrownBy(this::drain).hasMessageContaining("row 2 of orders was refused");
    execute(db, "UPDATE outbox SET payload = 'b' WHERE number = 2");
    assertThatThrownBy(this::drain).hasMessageContaining("row 2 of orders was refused");
    setNumber(2, 1);
    drain();
    assertThat(received()).isEqualTo("abc");
  }

  @Test
  void rowsThatOrdoLostAreSentAgainBeforeNewOnes() throws Exception {
    order("a", "b", "c");
    drain();
    // This is the relay's view of a restore to the time when only row 1 was delivered.
    admin.deleteInterface("orders", true);
    createInterface();
    execute(db, "DELETE FROM outbox_interface");
    setNumber(0, 1);
    order("d");
    drain();
    assertThat(received()).isEqualTo("bcd");
  }

  @Test
  void anInterfaceThatIsCreatedAnewGetsNoOldRows() throws Exception {
    order("a", "b");
    Outbox.checkInterface(db, admin, "orders");
    drain();
    admin.deleteInterface("orders", true);
    createInterface();
    order("c");
    assertThatThrownBy(this::drain).hasMessageContaining("orders was created anew");
    setNumber(0, 2);
    execute(db, "DELETE FROM outbox_interface");
    drain();
    assertThat(received()).isEqualTo("c");
  }

  @Test
  void theRelaysConnectionHasATimeLimit() throws Exception {
    try (Connection limited = Outbox.connect(postgres.url())) {
      assertThat(limited.getNetworkTimeout()).isPositive();
    }
  }

  /** It forgets ids almost at once, as any interface does after a long time. */
  private void createInterface() {
    admin.createInterface(
        "orders", InterfaceConfig.builder().dedupMessages(2).payloadBytesMax(1024).build());
  }

  private static void order(String... items) throws Exception {
    try (Connection writer = postgres.connect()) {
      for (String item : items) {
        Outbox.placeOrder(writer, "ann", item);
      }
    }
  }

  /** Runs a relay until it is idle, and returns the number of its steps. */
  private int drain() throws SQLException {
    try (Producer producer = client.producer().name("outbox").start()) {
      int steps = 0;
      while (Outbox.relayNext(db, producer, admin, "orders")) {
        steps++;
      }
      return steps;
    }
  }

  /**
   * Freezes a relay in the statement that the lock blocks. PostgreSQL then executes or drops the
   * statement.
   */
  private Process stoppedRelay(String lock, boolean executes) throws Exception {
    var builder = new ProcessBuilder("./run", "Outbox").redirectError(Redirect.INHERIT);
    builder.environment().keySet().removeIf(name -> name.startsWith("ORDO_"));
    builder.environment().put("ORDO_CLUSTER", ordo.address());
    builder.environment().put("JDBC_URL", postgres.url() + "&loginTimeout=0&socketTimeout=0");
    try (Connection blocker = postgres.connect()) {
      blocker.setAutoCommit(false);
      execute(blocker, lock);
      Process relay = builder.start();
      relays.add(relay);
      eventually(() -> value(BLOCKED) != 0);
      long backend = value(BLOCKED);
      signal(relay, "STOP");
      Path status = Path.of("/proc/" + relay.pid() + "/status");
      eventually(() -> !Files.exists(status) || Files.readString(status).contains("(stopped)"));
      if (!executes) {
        execute(db, "SELECT pg_terminate_backend(" + backend + ")");
        eventually(() -> value(BLOCKED) == 0);
      }
      blocker.commit();
      String active = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND pid = ";
      eventually(() -> value(active + backend) == 0);
      return relay;
    }
  }

  private static void signal(Process process, String name) throws Exception {
    String command = "kill -" + name + " " + process.pid();
    assertThat(new ProcessBuilder("sh", "-c", command).start().waitFor()).isZero();
  }

  private void setNumber(long from, long to) throws Exception {
    String body =
        "{\"interface\": \"orders\", \"producer\": \"outbox\", \"from\": %d, \"to\": %d}"
            .formatted(from, to);
    var request =
        HttpRequest.newBuilder(ordo.consoleUrl().resolve("/api/v1/producer-sequence"))
            .header("Content-Type", "application/json")
            .POST(HttpRequest.BodyPublishers.ofString(body))
            .build();
    var response = HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.ofString());
    assertThat(response.statusCode()).as(response.body()).isBetween(200, 204);
  }

  /** Everything that was accepted since the last call. */
  private String received() {
    var state = admin.getInterface("orders");
    long count = state.lastSequence() - state.destination("default").checkpoint();
    return ordo.run("consume", "orders", "--count", Long.toString(count)).replace("\n", "");
  }

  private long value(String query) throws SQLException {
    try (var statement = db.createStatement();
        var rows = statement.executeQuery(query)) {
      assertThat(rows.next()).isTrue();
      return rows.getLong(1);
    }
  }

  private static void eventually(Callable<Boolean> condition) {
    await().atMost(3, MINUTES).until(condition);
  }
}
