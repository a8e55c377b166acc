package io.ordo.jdbc;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import io.ordo.Admin;
import io.ordo.Answer;
import io.ordo.Delivery;
import io.ordo.Message;
import io.ordo.OrdoClient;
import io.ordo.Producer;
import io.ordo.SubscribeTo;
import io.ordo.admin.DeadLetter;
import io.ordo.admin.DestinationConfig;
import io.ordo.admin.DestinationState;
import io.ordo.admin.InterfaceConfig;
import io.ordo.junit.OrdoExtension;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.FutureTask;
import javax.sql.DataSource;
import org.awaitility.Awaitility;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.mariadb.jdbc.MariaDbDataSource;
import org.mariadb.jdbc.MariaDbPoolDataSource;
import org.mariadb.jdbc.export.MariaDbDataTruncation;

/** What differs on MariaDB: its collations, its counts of rows and its driver's exceptions. */
@Tag("long")
@Timeout(300)
class MariaDbTest {
  @RegisterExtension static final OrdoExtension ordo = OrdoExtension.perClass();

  private static final String INCREMENT = "UPDATE counters SET n = n + 1 WHERE ";

  @TempDir static Path directory;
  private static Process server;
  private static int port;

  private final OrdoClient client = OrdoClient.connect(ordo.address());
  private final Admin admin = client.admin().timeout(Duration.ofMinutes(2));

  @BeforeAll
  static void startMariaDb() throws Exception {
    Awaitility.setDefaultTimeout(Duration.ofMinutes(2));
    // MariaDB cannot choose a port, and another process may take the one that was free.
    for (int tries = 0; tries < 5 && (server == null || !server.isAlive()); tries++) {
      port = Postgres.freePort();
      server = start();
      await().until(() -> !server.isAlive() || output().contains("ready for connections"));
    }
    assertThat(server.isAlive()).as(output()).isTrue();
    execute(
        """
        CREATE TABLE results (n SERIAL, name TEXT, payload ENUM('a', 'b', 'signal'))
        """);
    execute(
        """
        CREATE TRIGGER refuse BEFORE INSERT ON results FOR EACH ROW
        IF NEW.payload = 'signal' THEN SIGNAL SQLSTATE '45000'; END IF
        """);
    execute(
        "CREATE TABLE counters (id INT PRIMARY KEY, n INT) SELECT seq id, 0 n FROM seq_1_to_99");
  }

  @AfterAll
  static void stopMariaDb() {
    if (server != null) {
      server.destroyForcibly().onExit().join();
    }
  }

  @AfterEach
  void disconnect() {
    client.close();
  }

  @ParameterizedTest(name = "useAffectedRows={0}")
  @ValueSource(booleans = {false, true})
  void namesThatDifferInCaseHaveTheirOwnPositions(boolean affected) throws Exception {
    List<String> names = List.of(affected + ".icu", affected + ".ICU");
    names.forEach(admin::createInterface);
    for (String payload : List.of("a", "b")) {
      try (var consumer = client.consumer().start()) {
        JdbcReceiver receiver = JdbcReceiver.create(source("&useAffectedRows=" + affected));
        for (String name : names) {
          receiver.subscribe(consumer, name, MariaDbTest::insert);
          send(name, payload);
        }
        names.forEach(name -> awaitDelivery(name, "default"));
      }
    }
    for (String name : names) {
      assertThat(results(name)).containsExactly("a", "b");
    }
  }

  /** The driver's pool closes a connection after an SQLSTATE that the driver does not know. */
  @ParameterizedTest(name = "pooled={0}")
  @ValueSource(booleans = {false, true})
  void anErrorFromOneMessagesDataMakesADeadLetter(boolean pooled) throws Exception {
    String name = createWithOneAttempt("data." + pooled);
    send(name, "a", "signal", "not in the enum", "b");
    try (var pool = new MariaDbPoolDataSource(url("&maxPoolSize=2"));
        var consumer = client.consumer().start()) {
      JdbcReceiver.create(pooled ? pool : source(""))
          .subscribe(consumer, name, MariaDbTest::insert);
      awaitDelivery(name, "default");
    }
    assertThat(results(name)).containsExactly("a", "b");
    String thrown = "the handler threw ";
    assertThat(admin.listDeadLetters(name).map(DeadLetter::reason))
        .containsExactly(
            thrown + SQLTransientConnectionException.class.getName() + " (SQLSTATE 45000)",
            thrown + MariaDbDataTruncation.class.getName() + " (SQLSTATE 01000)");
  }

  /** The pool's own {@code abort} would turn auto-commit on and lend the connection again. */
  @Test
  void anAbortClosesAConnectionOfTheDriversPool() throws Exception {
    String insert = "INSERT INTO results (name, payload) VALUES ('aborted', 'a')";
    try (var pool = new MariaDbPoolDataSource(url("&maxPoolSize=1"))) {
      try (Transaction transaction = TransactionTest.begin(pool)) {
        transaction.handle(
            (connection, delivery) -> {
              Connection unwrapped = connection.unwrap(org.mariadb.jdbc.Connection.class);
              Postgres.execute(connection, insert);
              transaction.abort();
              await().until(() -> unwrapped.isClosed() || unwrapped.getAutoCommit());
              assertThat(unwrapped.isClosed()).as("the connection is closed").isTrue();
              return Answer.ack();
            },
            null);
      }
      try (Connection next = pool.getConnection()) {
        Postgres.execute(next, insert.replace("'a'", "'b'"));
      }
    }
    assertThat(results("aborted")).containsExactly("b");
  }

  /** MariaDB rolls back after a conflict, and the next statement begins a new transaction. */
  @ParameterizedTest(name = "error {0}, swallowed={1}")
  @CsvSource({"1213, true", "1020, true", "1020, false"})
  void aConflictLosesNoWriteAndCostsNoAttempt(int code, boolean swallowed) throws Exception {
    String name = createWithOneAttempt("conflict." + code + "." + swallowed);
    List<Integer> codes = new CopyOnWriteArrayList<>();
    send(name, "a");
    JdbcReceiver.create(source("&sessionVariables=innodb_snapshot_isolation=" + (code == 1020)))
        .subscribe(
            client.consumer().start(),
            name,
            (connection, delivery) -> {
              insert(connection, delivery);
              try {
                if (codes.isEmpty() && code == 1020) {
                  updateAChangedRow(connection);
                } else if (codes.isEmpty()) {
                  loseADeadlock(connection);
                }
              } catch (SQLException e) {
                codes.add(e.getErrorCode());
                if (!swallowed) {
                  throw e;
                }
              }
            });
    awaitDelivery(name, "default");
    assertThat(codes).containsExactly(code);
    assertThat(results(name)).containsExactly("a");
  }

  @Test
  void anEarlierTableThatIgnoresCaseMixesNoPositions() throws Exception {
    execute(
        """
        CREATE TABLE earlier (
          interface_name VARCHAR(255) NOT NULL, destination VARCHAR(255) NOT NULL,
          interface_id VARCHAR(36) NOT NULL, incarnation NUMERIC(10) NOT NULL,
          last_sequence NUMERIC(19) NOT NULL, epoch NUMERIC(19) NOT NULL,
          PRIMARY KEY (interface_name, destination))
        """);
    admin.createInterface("earlier", InterfaceConfig.builder().destinations("lab", "LAB").build());
    send("earlier", "a");
    JdbcReceiver receiver = JdbcReceiver.create(source(""), "earlier");
    var consumer = client.consumer().start();
    receiver.subscribe(consumer, SubscribeTo.of("earlier").destination("lab"), MariaDbTest::insert);
    awaitDelivery("earlier", "lab");
    receiver.subscribe(consumer, SubscribeTo.of("earlier").destination("LAB"), MariaDbTest::insert);
    await().until(() -> destination("earlier", "LAB").reason().contains("collation"));
    assertThat(receiver.position("earlier", "LAB")).isEmpty();
    assertThat(receiver.forget("earlier", "LAB")).isFalse();

    execute("ALTER TABLE earlier CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin");
    awaitDelivery("earlier", "LAB");
    assertThat(results("earlier")).containsExactly("a", "a");
  }

  /** Without grant tables, the server needs no prepared data directory. */
  private static Process start() throws IOException {
    Path data = Files.createDirectories(directory.resolve("data/lab")).getParent();
    Path debian = Path.of("/usr/sbin/mariadbd");
    return new ProcessBuilder(
            Files.isExecutable(debian) ? debian.toString() : "mariadbd",
            "--no-defaults",
            "--datadir=" + data,
            "--user=" + System.getProperty("user.name"),
            "--socket=socket",
            "--bind-address=127.0.0.1",
            "--port=" + port,
            "--skip-grant-tables",
            "--innodb-log-file-size=8M")
        .redirectErrorStream(true)
        .redirectOutput(directory.resolve("output").toFile())
        .start();
  }

  private static String output() throws IOException {
    return Files.readString(directory.resolve("output"));
  }

  private static DataSource source(String options) throws SQLException {
    return new MariaDbDataSource(url(options));
  }

  private static String url(String options) {
    return "jdbc:mariadb://127.0.0.1:" + port + "/lab?sslMode=disable&user=lab" + options;
  }

  private static void updateAChangedRow(Connection connection) throws SQLException {
    Postgres.execute(connection, "SELECT * FROM counters");
    execute(INCREMENT + "id = 1");
    Postgres.execute(connection, INCREMENT + "id = 1");
  }

  /** The victim of a deadlock is the transaction that has changed fewer rows. */
  private static void loseADeadlock(Connection connection) throws Exception {
    try (Connection rival = source("").getConnection()) {
      rival.setAutoCommit(false);
      Postgres.execute(rival, INCREMENT + "id > 1");
      Postgres.execute(connection, INCREMENT + "id = 1");
      var waiting =
          new FutureTask<Void>(() -> {
            Postgres.execute(rival, INCREMENT + "id = 1");
            return null;
          });
      new Thread(waiting).start();
      try {
        Postgres.execute(connection, INCREMENT + "id = 99");
      } finally {
        waiting.get();
      }
    }
  }

  private static void execute(String sql) throws SQLException {
    try (Connection connection = source("").getConnection()) {
      Postgres.execute(connection, sql);
    }
  }

  private static void insert(Connection connection, Delivery delivery) throws SQLException {
    try (var insert =
        connection.prepareStatement("INSERT INTO results (name, payload) VALUES (?, ?)")) {
      insert.setString(1, delivery.interfaceName());
      insert.setString(2, delivery.decode(UTF_8));
      insert.executeUpdate();
    }
  }

  private static List<String> results(String name) throws SQLException {
    String sql = "SELECT payload FROM results WHERE BINARY name = '" + name + "' ORDER BY n";
    try (Connection connection = source("").getConnection();
        var statement = connection.createStatement();
        var rows = statement.executeQuery(sql)) {
      List<String> payloads = new ArrayList<>();
      while (rows.next()) {
        payloads.add(rows.getString(1));
      }
      return payloads;
    }
  }

  private String createWithOneAttempt(String name) {
    var once = DestinationConfig.named("default").maxAttempts(1).build();
    return admin.createInterface(name, InterfaceConfig.builder().destination(once).build()).name();
  }

  private void send(String name, String... payloads) {
    try (Producer producer = client.producer().start()) {
      for (String payload : payloads) {
        producer.send(name, Message.of(payload));
      }
    }
  }

  private DestinationState destination(String name, String destination) {
    return admin.getInterface(name).destination(destination);
  }

  private void awaitDelivery(String name, String destination) {
    long last = admin.getInterface(name).lastSequence();
    await().until(() -> destination(name, destination), state -> state.checkpoint() == last);
  }
}
