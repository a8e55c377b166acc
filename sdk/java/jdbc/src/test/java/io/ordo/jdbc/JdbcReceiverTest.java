package io.ordo.jdbc;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import io.ordo.Admin;
import io.ordo.Answer;
import io.ordo.Consumer;
import io.ordo.Delivery;
import io.ordo.Message;
import io.ordo.OrdoClient;
import io.ordo.Position;
import io.ordo.Producer;
import io.ordo.Reason;
import io.ordo.SubscribeTo;
import io.ordo.Subscription;
import io.ordo.admin.DeadLetter;
import io.ordo.admin.DestinationConfig;
import io.ordo.admin.DestinationState;
import io.ordo.admin.InterfaceConfig;
import io.ordo.junit.OrdoExtension;
import io.ordo.junit.OrdoServer;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.net.SocketTimeoutException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.logging.Level;
import java.util.logging.Logger;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.awaitility.Awaitility;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.postgresql.ds.PGSimpleDataSource;

@Timeout(300)
class JdbcReceiverTest {
  @RegisterExtension static final OrdoExtension ordo = OrdoExtension.perClass();

  /** With one attempt, anything that is wrongly counted as one leaves a dead letter. */
  private static final InterfaceConfig ONE_ATTEMPT =
      InterfaceConfig.builder()
          .destination(DestinationConfig.named("default").maxAttempts(1).build())
          .build();

  private static final Logger LOG = Logger.getLogger(JdbcReceiver.class.getName());

  private static Postgres postgres;
  private static JdbcReceiver receiver;

  private final String name = "jdbc-" + UUID.randomUUID();
  private OrdoClient client;
  private Admin admin;
  private Consumer consumer;

  @BeforeAll
  static void startPostgres() throws Exception {
    Awaitility.setDefaultTimeout(Duration.ofMinutes(2));
    Awaitility.setDefaultPollInterval(Duration.ofMillis(20));
    postgres = new Postgres();
    postgres.start();
    postgres.execute("CREATE TABLE results (n SERIAL, interface_name TEXT, payload TEXT)");
    receiver = JdbcReceiver.create(postgres.dataSource());
    receiver.lookEvery = Duration.ofDays(1);
  }

  @AfterAll
  static void stopPostgres() {
    if (postgres != null) {
      postgres.close();
    }
  }

  @BeforeEach
  void createInterface() {
    connect(ordo.server());
    admin.createInterface(name, ONE_ATTEMPT);
  }

  @AfterEach
  void disconnect() {
    LOG.setFilter(null);
    client.close();
  }

  @Test
  void aNewConsumerContinuesAfterTheStoredPosition() throws Exception {
    send("a", "b");
    receiver.subscribe(consumer, name, this::insert);
    awaitCheckpoint(2);
    consumer.close();
    UUID id = admin.getInterface(name).id();
    assertThat(receiver.position(name, "default")).contains(new Position(id, 1, 2));

    // As if a consumer had committed "c" and crashed before it acknowledged.
    send("c", "d");
    postgres.execute(updatePosition("last_sequence = 3"));
    JdbcReceiver restarted = JdbcReceiver.create(postgres.dataSource());
    restarted.subscribe(client.consumer().start(), name, this::insert);
    awaitCheckpoint(4);
    assertThat(results()).containsExactly("a", "b", "d");
  }

  /** The table and the row are as version 0.2.0 writes them, and must not follow the code. */
  @Test
  void aPositionOfVersion020IsContinued() throws Exception {
    send("a", "b", "c");
    UUID id = admin.getInterface(name).id();
    postgres.execute(
        """
        CREATE SCHEMA released;
        CREATE TABLE released.ordo_positions (
          interface_name VARCHAR(255) NOT NULL, destination VARCHAR(255) NOT NULL,
          interface_id VARCHAR(36) NOT NULL, incarnation NUMERIC(10) NOT NULL,
          last_sequence NUMERIC(19) NOT NULL, epoch NUMERIC(19) NOT NULL,
          PRIMARY KEY (interface_name, destination));
        INSERT INTO released.ordo_positions VALUES ('%s', 'default', '%s', 1, 2, 1)
        """
            .formatted(name, id));
    JdbcReceiver upgraded = JdbcReceiver.create(postgres.dataSource(), "released.ordo_positions");
    upgraded.subscribe(consumer, name, this::insert);
    awaitCheckpoint(3);
    assertThat(results()).containsExactly("c");
    assertThat(upgraded.position(name, "default")).contains(new Position(id, 1, 3));
  }

  @Test
  void eachDestinationHasItsOwnPosition() throws Exception {
    admin.updateInterface(name, c -> c.destination(DestinationConfig.named("archive").build()));
    send("a");
    receiver.subscribe(consumer, name, this::insert);
    awaitCheckpoint(1);
    receiver.subscribe(consumer, SubscribeTo.of(name).destination("archive"), this::insert);
    await().until(() -> admin.getInterface(name).destination("archive").checkpoint() == 1);
    assertThat(results()).containsExactly("a", "a");
  }

  @Test
  void aFailedHandlerLeavesNoEffectAndNoText() throws Exception {
    send("throw", "sql", "swallow", "commit", "reject", "close");
    receiver.subscribeAnswering(
        consumer,
        SubscribeTo.of(name),
        (connection, delivery) -> {
          insert(connection, delivery);
          switch (delivery.decode(UTF_8)) {
            case "throw" -> throw new IllegalStateException("patient 4711");
            case "sql" -> Postgres.execute(connection, "SELECT CAST('patient 4711' AS INT)");
            case "swallow" ->
                assertThatThrownBy(() -> Postgres.execute(connection, "SELECT 1 / 0"))
                    .isInstanceOf(SQLException.class);
            case "commit" -> connection.commit();
            case "close" -> connection.close();
            default -> {
              return Answer.reject("unknown test");
            }
          }
          return Answer.ack();
        });
    awaitCheckpoint(6);
    assertThat(results()).containsExactly("close");
    assertThat(admin.listDeadLetters(name).map(DeadLetter::reason))
        .hasSize(5)
        .anyMatch(reason -> reason.endsWith("(SQLSTATE 22P02)"))
        .noneMatch(reason -> reason.contains("4711"));
  }

  @Test
  void anOutageOrASerializationFailureCostsNoAttempt() throws Exception {
    AtomicInteger refusals = new AtomicInteger();
    DataSource flaky =
        proxy(
            DataSource.class,
            (self, method, arguments) -> {
              if (refusals.getAndDecrement() > 0) {
                throw new SQLException("refused", "08001");
              }
              return postgres.dataSource().getConnection();
            });
    List<Integer> repeats = new CopyOnWriteArrayList<>();
    List<String> logged = new CopyOnWriteArrayList<>();
    LOG.setLevel(Level.ALL);
    LOG.setFilter(entry -> logged.add(entry.getMessage()));
    send("a");
    JdbcReceiver.create(flaky)
        .subscribe(
            consumer,
            name,
            (connection, delivery) -> {
              insert(connection, delivery);
              repeats.add(delivery.repeats());
              switch (repeats.size()) {
                case 1 -> {
                  refusals.set(1);
                  Postgres.execute(connection, "SELECT pg_terminate_backend(pg_backend_pid())");
                }
                case 3 ->
                    throw new IllegalStateException(new SQLException("patient 4711", "40001"));
                case 4 ->
                    throw new UncheckedIOException(new SocketTimeoutException("Read timed out"));
                case 5 -> Postgres.execute(connection, "ROLLBACK");
                default -> {}
              }
            });
    // In flight behind the first message, the second would have a repeat from the start.
    awaitCheckpoint(1);
    send("b");
    awaitCheckpoint(2);
    assertThat(results()).containsExactly("a", "b");
    assertThat(repeats.subList(2, repeats.size())).containsExactly(0, 0, 1, 1);
    assertThat(logged)
        .anyMatch(line -> line.contains("java.sql.SQLException (SQLSTATE 40001"))
        .noneMatch(line -> line.contains("patient"));
  }

  /** Without a standby, no commit returns, but one whose session is ended becomes visible. */
  @ParameterizedTest(name = "found by: {0}")
  @ValueSource(strings = {"delivery", "subscription", "user who may not delete"})
  void aPositionCountsOnlyAfterACommitHasReturned(String finder) throws Exception {
    var source = new PGSimpleDataSource();
    source.setUrl(((PGSimpleDataSource) postgres.dataSource()).getUrl());
    source.setUser("test");
    if (finder.startsWith("user")) {
      postgres.execute(
          "CREATE USER modest; GRANT SELECT, INSERT, UPDATE ON ordo_positions TO modest");
      source.setUser("modest");
    }
    receiver.subscribe(consumer, name, this::insert);
    send("a");
    awaitCheckpoint(1);
    if (!finder.equals("delivery")) {
      consumer.close();
    }
    postgres.execute(updatePosition("last_sequence = 2"));
    requireStandby("*");
    try {
      send("b");
      if (!finder.equals("delivery")) {
        JdbcReceiver.create(source).subscribe(client.consumer().start(), name, this::insert);
      }
      await()
          .until(() ->
              destination().checkpoint() == 2 || !backends("wait_event = 'SyncRep'").isEmpty());
      assertThat(destination().checkpoint()).isEqualTo(1);
    } finally {
      requireStandby("");
    }
    awaitCheckpoint(2);
    assertThat(results()).containsExactly("a");
    assertThat(postgres.column("SELECT 1 FROM ordo_positions WHERE destination = '?'")).isEmpty();
  }

  @Test
  void theApplicationsCallsConnectOnItsThread() throws Exception {
    Set<Thread> threads = ConcurrentHashMap.newKeySet();
    JdbcReceiver routed =
        JdbcReceiver.create(
            proxy(
                DataSource.class,
                (self, method, arguments) -> {
                  threads.add(Thread.currentThread());
                  return postgres.dataSource().getConnection();
                }));
    assertThat(routed.position(name, "default")).isEmpty();
    assertThat(routed.forget(name, "default")).isFalse();
    assertThat(threads).containsExactly(Thread.currentThread());
  }

  @Test
  void aWrongOraclePasswordFailsAtTheStart() {
    var denied = new SQLException("ORA-01017: invalid username/password", "72000", 1017);
    for (SQLException error :
        List.of(denied, new SQLTransientConnectionException("from a pool", "72000", denied))) {
      DataSource source =
          proxy(
              DataSource.class,
              (self, method, arguments) -> {
                throw error;
              });
      assertThatThrownBy(() -> JdbcReceiver.create(source)).isSameAs(error);
    }
  }

  @ParameterizedTest(name = "committed: {0}")
  @ValueSource(booleans = {true, false})
  void anUncertainCommitIsAppliedOnce(boolean committed) throws Exception {
    AtomicBoolean armed = new AtomicBoolean(true);
    DataSource losingOneCommit =
        proxy(
            DataSource.class,
            (source, getConnection, none) -> {
              Connection real = postgres.dataSource().getConnection();
              return proxy(
                  Connection.class,
                  (self, method, arguments) -> {
                    if (method.getName().equals("commit") && armed.getAndSet(false)) {
                      if (committed) {
                        real.commit();
                      }
                      throw new SQLException("connection reset", "08006");
                    }
                    return method.invoke(real, arguments);
                  });
            });
    List<String> handled = new CopyOnWriteArrayList<>();
    send("a", "b");
    JdbcReceiver.create(losingOneCommit)
        .subscribe(
            consumer,
            name,
            (connection, delivery) -> {
              handled.add(delivery.decode(UTF_8));
              insert(connection, delivery);
            });
    awaitCheckpoint(2);
    assertThat(results()).containsExactly("a", "b");
    assertThat(handled).isEqualTo(committed ? List.of("a", "b") : List.of("a", "a", "b"));
  }

  @Test
  void aLowerEpochIsRefused() throws Exception {
    receiver.subscribe(consumer, name, this::insert);
    send("a");
    awaitCheckpoint(1);
    assertThat(postgres.column("SELECT epoch FROM ordo_positions" + where()))
        .containsExactly(String.valueOf(destination().epoch()));
    postgres.execute(updatePosition("epoch = epoch + 1000"));
    send("b");
    await().until(() -> destination().reason().contains("higher epoch"));
    assertThat(results()).containsExactly("a");
  }

  @Test
  void aDeliveryWaitsForTheTransactionOfAnEarlierConsumer() throws Exception {
    receiver.subscribe(consumer, name, this::insert);
    send("a");
    awaitCheckpoint(1);
    try (Connection earlier = postgres.dataSource().getConnection()) {
      earlier.setAutoCommit(false);
      Postgres.execute(earlier, updatePosition("last_sequence = 2"));
      send("b", "c");
      awaitBackend("wait_event_type = 'Lock'");
      earlier.commit();
    }
    awaitCheckpoint(3);
    assertThat(results()).containsExactly("a", "c");
  }

  @Test
  void anAbortedDeliveryBreaksItsConnection() throws Exception {
    Consumer hanging = client.consumer().closeTimeout(Duration.ofMillis(1)).start();
    send("a");
    receiver.subscribe(
        hanging,
        name,
        (connection, delivery) -> {
          insert(connection, delivery);
          Postgres.execute(connection, "SET client_connection_check_interval = 20");
          Postgres.execute(connection, "SELECT pg_sleep(3600)");
        });
    awaitBackend("wait_event = 'PgSleep'");
    hanging.close();
    await().until(() -> backends("wait_event = 'PgSleep'").isEmpty());
    assertThat(results()).isEmpty();
  }

  @Test
  void aRecreatedInterfaceFailsUntilThePositionIsForgotten() throws Exception {
    receiver.subscribe(consumer, name, this::insert);
    send("a");
    awaitCheckpoint(1);
    consumer.close();
    admin.deleteInterface(name, true);
    admin.createInterface(name);
    send("b");

    Subscription refused = receiver.subscribe(client.consumer().start(), name, this::insert);
    await().until(() -> refused.failure().isPresent());
    assertThat(refused.failure().orElseThrow().reason()).isEqualTo(Reason.POSITION);

    assertThat(receiver.forget(name, "default")).isTrue();
    assertThat(receiver.forget(name, "default")).isFalse();
    receiver.subscribe(client.consumer().start(), name, this::insert);
    awaitCheckpoint(1);
    assertThat(results()).containsExactly("a", "b");
  }

  @Test
  void afterARestoreAReusedSequenceIsANewMessage(@TempDir Path temporary) throws Exception {
    client.close();
    try (OrdoServer server = OrdoServer.start()) {
      connect(server);
      admin.createInterface(name, ONE_ATTEMPT);
      send("kept");
      // Later entries make sure that the message is not in the uncommitted tail.
      admin.createInterface(name + "-later");
      server.kill();
      copy(server.dataDirectory(), temporary.resolve("copy"));
      server.restart();
      send("lost 2", "lost 3");
      receiver.subscribe(consumer, name, this::insert);
      awaitCheckpoint(3);
      client.close();

      server.kill();
      Files.move(server.dataDirectory(), temporary.resolve("old"));
      copy(temporary.resolve("copy"), server.dataDirectory());
      String data = server.dataDirectory().resolve("dev-node").toString();
      server.run(
          "cluster",
          "recover",
          "--force",
          "--yes",
          "--node-id=1",
          "--data-dir=" + data,
          "--public=" + server.address(),
          "--peer=" + server.httpAddress());
      server.restart();

      connect(server);
      receiver.subscribe(consumer, name, this::insert);
      await().until(() -> destination().receiverAhead());
      server.run("delivery", "received", name, "--through", "1");

      // A consumer of the old cluster commits once more after the position was presented.
      postgres.execute(updatePosition("last_sequence = 4"));
      server.run("interface", "release", name, "--ingest", "--delivery");
      send("new 2");
      await().until(() -> destination().reason().contains("restart this one"));
      assertThat(results()).containsExactly("kept", "lost 2", "lost 3");

      postgres.execute(updatePosition("last_sequence = 3"));
      awaitCheckpoint(2);
      assertThat(results()).containsExactly("kept", "lost 2", "lost 3", "new 2");
      assertThat(receiver.position(name, "default").orElseThrow().incarnation()).isGreaterThan(1);
      client.close();
    }
  }

  @Test
  void aTableThatCannotBeUsedFailsAtTheStart() throws Exception {
    DataSource source = postgres.dataSource();
    assertThatThrownBy(() -> JdbcReceiver.create(source, "two words"))
        .hasMessageContaining("table is \"two words\"");
    assertThatThrownBy(() -> JdbcReceiver.create(source, "results"))
        .hasMessageContaining("cannot read or create the table results");
    assertThat(JdbcReceiver.create(source, "public.other").position(name, "default")).isEmpty();
  }

  @Test
  void randomFaultsLoseAndDoubleNothing() throws Exception {
    Random random = new Random(Long.getLong("seed", 79));
    List<String> faults =
        new ArrayList<>(
            List.of(
                "client_encoding",
                "epoch = epoch",
                "INTO results",
                "SET interface_id",
                "COMMIT",
                "COMMIT",
                "rename",
                "lock",
                "failover",
                "failover"));
    Collections.shuffle(faults, random);
    ordo.server().run("interface", "update", name, "--keep-payload=1h");
    List<String> sent = new ArrayList<>();
    try (var proxy = new FaultProxy(postgres)) {
      Duration limit = Duration.ofSeconds(1);
      JdbcReceiver limited =
          JdbcReceiver.create(proxy.dataSource()).withTimeout(limit).withHandlerTimeout(limit);
      limited.lookEvery = Duration.ofDays(1);
      for (Consumer each : List.of(consumer, client.consumer().start())) {
        limited.subscribe(
            each,
            name,
            (connection, delivery) -> {
              Postgres.execute(connection, "SET LOCAL lock_timeout = 20");
              insert(connection, delivery);
            });
      }
      Runnable sendMore =
          () -> {
            for (int left = 1 + random.nextInt(3); left > 0; left--) {
              sent.add("order " + sent.size());
              send(sent.get(sent.size() - 1));
            }
          };
      sendMore.run();
      for (String fault : faults) {
        awaitDelivery();
        switch (fault) {
          case "rename" -> {
            postgres.execute("ALTER TABLE results RENAME TO renamed");
            sendMore.run();
            awaitReason("42P01");
            postgres.execute("ALTER TABLE renamed RENAME TO results");
          }
          case "lock" -> {
            try (Connection other = postgres.dataSource().getConnection()) {
              Postgres.execute(other, "BEGIN; LOCK results");
              sendMore.run();
              awaitReason("55P03");
            }
          }
          case "failover" -> {
            failOver(sendMore);
            sendMore.run();
            mend();
          }
          default -> {
            proxy.trap.set(new FaultProxy.Trap(fault, random.nextBoolean()));
            sendMore.run();
            await().until(() -> proxy.trap.get() == null);
          }
        }
      }
      awaitDelivery();
      assertThat(results()).isEqualTo(sent);
    }
  }

  @Test
  void aSkipMarkerDoesNotHideThatEvenTheFirstCommitIsLost() throws Exception {
    ordo.server().run("interface", "update", name, "--keep-payload=1h");
    receiver.subscribe(
        consumer,
        SubscribeTo.of(name).skipMarkers(true),
        (connection, delivery) -> {
          if (!delivery.isSkip()) {
            insert(connection, delivery);
          }
        });
    failOver(() -> send("a", "b"));
    ordo.server().run("delivery", "hold", name);
    send("canceled", "c");
    ordo.server().run("cancel", name, "3", "--destination=default");
    ordo.server().run("delivery", "resume", name);
    mend();
    awaitDelivery();
    assertThat(results()).containsExactly("a", "b", "c");
  }

  @Test
  void aReceiverWithoutItsDatabaseStartsSaysSoAndGivesWay() throws Exception {
    try (var proxy = new FaultProxy(postgres)) {
      proxy.refusing = true;
      JdbcReceiver.create(proxy.dataSource(), "created_later")
          .subscribePrefix(consumer, name, "default", this::insert);
      await().until(() -> consumer.health().toString().contains("cannot read the position"));
      proxy.refusing = false;
      send("a");
      awaitCheckpoint(1);

      JdbcReceiver.create(postgres.dataSource(), "created_later")
          .subscribe(client.consumer().start(), name, this::insert);
      proxy.refusing = true;
      send("b");
      awaitCheckpoint(2);
      assertThat(consumer.health().isHealthy()).isFalse();
      proxy.refusing = false;
      await().until(() -> consumer.health().isHealthy());
      assertThat(results()).containsExactly("a", "b");
    }
  }

  @Test
  void aLossOnAQuietInterfaceIsFoundAlthoughAnotherHasCommittedSince() throws Exception {
    ordo.server().run("interface", "update", name, "--keep-payload=1h");
    receiver.ownPrefix(consumer, name, "default", this::insert);
    failOver(() -> send("a"));
    String other = admin.createInterface(name + "-other").name();
    client.producer().start().send(other, Message.of("other"));
    await().until(() -> admin.getInterface(other).destination("default").checkpoint() == 1);
    receiver.watch(consumer).start(Duration.ofMillis(50), () -> {});
    mend();
    awaitDelivery();
    assertThat(results()).containsExactly("other", "a");
  }

  @Test
  void aNewReceiverTakesAMissingRowForALoss() throws Exception {
    ordo.server().run("interface", "update", name, "--keep-payload=1h");
    receiver.subscribe(consumer, name, this::insert);
    failOver(() -> send("a"));
    consumer.close();
    send("b");
    receiver.subscribe(client.consumer().start(), name, this::insert);
    mend();
    awaitDelivery();
    assertThat(results()).containsExactly("a", "b");
  }

  @Test
  void aHandlerHasAMinuteByDefault() {
    assertThat(receiver.database.handlerTimeout()).hasMinutes(1);
  }

  @Test
  void anOwnerWhoseConnectionHangsLeavesThePrefixToAStandby() throws Exception {
    try (var proxy = new FaultProxy(postgres)) {
      var owner =
          JdbcReceiver.create(proxy.dataSource())
              .withHandlerTimeout(Duration.ofSeconds(1))
              .ownPrefix(
                  consumer,
                  name,
                  "default",
                  (connection, delivery) -> {
                    proxy.trap.set(new FaultProxy.Trap("INTO results", false));
                    insert(connection, delivery);
                  });
      await().until(owner::isOwner);
      var standby = receiver.ownPrefix(client.consumer().start(), name, "default", this::insert);
      await().until(standby::isStandby);
      send("a");
      await().until(standby::isOwner);
    }
    awaitCheckpoint(1);
    assertThat(results()).containsExactly("a");
  }

  /** Lets the database forget the commits of the messages that {@code lost} sends. */
  private void failOver(Runnable lost) throws SQLException {
    postgres.execute(
        "CREATE TABLE results_before AS TABLE results; CREATE TABLE positions_before AS TABLE ordo_positions");
    lost.run();
    awaitDelivery();
    postgres.execute(
        """
        DELETE FROM results; INSERT INTO results TABLE results_before;
        DELETE FROM ordo_positions; INSERT INTO ordo_positions TABLE positions_before;
        DROP TABLE results_before, positions_before
        """);
  }

  /** Returns once commits wait for a standby, or no longer do. */
  private static void requireStandby(String names) throws Exception {
    postgres.execute("ALTER SYSTEM SET synchronous_standby_names = '" + names + "'");
    postgres.execute("SELECT pg_reload_conf()");
    if (names.isEmpty()) {
      await().until(() -> backends("wait_event = 'SyncRep'").isEmpty());
      return;
    }
    // The checkpointer puts the setting into effect. It reads the file before it takes a request,
    // and the server has told it to by the time that a new session has the setting.
    await().until(() -> postgres.column("SHOW synchronous_standby_names").contains(names));
    postgres.execute("CHECKPOINT");
    postgres.execute("CHECKPOINT");
  }

  private void mend() throws Exception {
    await().until(() -> destination().held());
    ordo.server().run("resend", name, "--missing");
  }

  private void awaitDelivery() {
    awaitCheckpoint(admin.getInterface(name).lastSequence());
  }

  private void awaitReason(String text) {
    await().until(this::destination, state -> state.reason().contains(text));
  }

  private void connect(OrdoServer server) {
    client = OrdoClient.connect(server.address());
    admin = client.admin().timeout(Duration.ofMinutes(2));
    consumer = client.consumer().start();
  }

  private void send(String... payloads) {
    try (Producer producer = client.producer().start()) {
      for (String payload : payloads) {
        producer.send(name, Message.of(payload));
      }
    }
  }

  private void insert(Connection connection, Delivery delivery) throws SQLException {
    String sql = "INSERT INTO results (interface_name, payload) VALUES (?, ?)";
    try (PreparedStatement insert = connection.prepareStatement(sql)) {
      insert.setString(1, name);
      insert.setString(2, delivery.decode(UTF_8));
      insert.executeUpdate();
    }
  }

  private List<String> results() throws SQLException {
    return postgres.column("SELECT payload FROM results" + where() + " ORDER BY n");
  }

  private String updatePosition(String assignment) {
    return "UPDATE ordo_positions SET " + assignment + where();
  }

  private String where() {
    return " WHERE interface_name = '" + name + "'";
  }

  private DestinationState destination() {
    return admin.getInterface(name).destination("default");
  }

  private void awaitCheckpoint(long sequence) {
    await().until(this::destination, state -> state.checkpoint() == sequence);
  }

  private static void awaitBackend(String condition) {
    await().until(() -> !backends(condition).isEmpty());
  }

  private static List<String> backends(String condition) throws SQLException {
    return postgres.column("SELECT pid FROM pg_stat_activity WHERE " + condition);
  }

  private static <T> T proxy(Class<T> type, InvocationHandler handler) {
    ClassLoader loader = JdbcReceiverTest.class.getClassLoader();
    return type.cast(Proxy.newProxyInstance(loader, new Class<?>[] {type}, handler));
  }

  private static void copy(Path from, Path to) throws IOException {
    try (Stream<Path> paths = Files.walk(from)) {
      for (Path path : paths.toList()) {
        Files.copy(path, to.resolve(from.relativize(path)));
      }
    }
  }
}
