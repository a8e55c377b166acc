package io.ordo.spring;

import static io.ordo.spring.Support.eventually;
import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.CompletableFuture.failedFuture;
import static java.util.concurrent.CompletableFuture.supplyAsync;
import static java.util.stream.Collectors.joining;
import static org.assertj.core.api.Assertions.assertThat;

import io.ordo.Admin;
import io.ordo.Answer;
import io.ordo.Assignment;
import io.ordo.Delivery;
import io.ordo.Message;
import io.ordo.Order;
import io.ordo.OrderItem;
import io.ordo.Orders;
import io.ordo.OrdoClient;
import io.ordo.Outcome;
import io.ordo.Position;
import io.ordo.PositionStore;
import io.ordo.Producer;
import io.ordo.admin.DeadLetter;
import io.ordo.admin.DestinationConfig;
import io.ordo.admin.InterfaceConfig;
import io.ordo.admin.InterfaceInfo;
import io.ordo.admin.StageConfig;
import io.ordo.junit.OrdoExtension;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.IntStream;
import javax.sql.DataSource;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabaseBuilder;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabaseType;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.DynamicPropertyRegistry;
import org.springframework.test.context.DynamicPropertySource;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;

/** One whole application, with a handler of each shape. */
@DirtiesContext
@SpringBootTest(
    classes = HandlersTest.Application.class,
    properties = {
      "spring.main.banner-mode=off",
      "spring.main.lazy-initialization=true",
      "spring.application.name=ward app",
      "ordo.call-timeout=2m",
      "app.stage=upper",
      "app.interfaces=chain, items"
    })
class HandlersTest {
  @RegisterExtension static final OrdoExtension ordo = OrdoExtension.shared();

  private static final Map<String, List<String>> received = new ConcurrentHashMap<>();
  private static Position stored;

  @Autowired Producer producer;
  @Autowired Admin admin;
  @Autowired Orders orders;
  @Autowired JdbcTemplate database;

  @DynamicPropertySource
  static void properties(DynamicPropertyRegistry registry) {
    registry.add("ordo.cluster", ordo::address);
  }

  @BeforeAll
  static void createInterfaces() {
    try (OrdoClient client = OrdoClient.connect(ordo.address())) {
      Admin admin = client.admin().timeout(Duration.ofMinutes(2));
      admin.createInterface(
          "chain", InterfaceConfig.builder().stages("upper", "nothing", "bytes", "later").build());
      for (String name :
          List.of("items", "throws", "fails-later", "null", "unfit", "filter", "hl7")) {
        StageConfig once = StageConfig.named(name).maxAttempts(1).build();
        admin.createInterface(name, InterfaceConfig.builder().stage(once).build());
      }
      DestinationConfig lab = DestinationConfig.named("lab").maxAttempts(1).build();
      admin.createInterface("answers", InterfaceConfig.builder().destination(lab).build());
      admin.createInterface("rows");
      InterfaceInfo resumed =
          admin.createInterface(
              "resumed", InterfaceConfig.builder().destinations("default", "owned").build());
      stored = new Position(resumed.id(), resumed.incarnation(), 2);
      Producer producer = client.producer().start();
      List.of("1", "2", "3").forEach(text -> producer.send("resumed", Message.of(text)));
    }
  }

  @Test
  void resultsPassThroughTheStagesAndArriveInOrder() {
    for (int n = 0; n < 50; n++) {
      producer.send("chain", Message.of("é" + n).withHeader("ward", "3"));
    }

    awaitReceived(
        "chain", IntStream.range(0, 50).mapToObj(n -> "É" + n + "!3-").toArray(String[]::new));
  }

  @Test
  void aHandlerCanTakeTheItemsOfAnOrder() {
    Order order = orders.begin("items", UUID.randomUUID());
    order.add("a", "glucose".getBytes(UTF_8));
    order.add("b", "sodium".getBytes(UTF_8));
    order.finish(2);
    producer.send("items", Message.of("plain text"));

    awaitReceived("items", "glucose+sodium");
    assertThat(deadLetters("items", 1))
        .extracting(DeadLetter::reason)
        .containsExactly("the payload is not an order built from parts");
  }

  @Test
  void anExceptionIsAFailedAttemptWithItsTypeAndWithoutItsText() {
    for (String name : List.of("throws", "fails-later")) {
      producer.send(name, Message.of("patient 4711"));

      DeadLetter deadLetter = deadLetters(name, 1).get(0);
      assertThat(deadLetter.cause()).isEqualTo(DeadLetter.Cause.ATTEMPTS);
      assertThat(deadLetter.reason()).contains("IOException").doesNotContain("4711");
    }
  }

  @Test
  void aNullResultIsAFailedAttempt() {
    producer.send("null", Message.of("x"));

    DeadLetter deadLetter = deadLetters("null", 1).get(0);
    assertThat(deadLetter.cause()).isEqualTo(DeadLetter.Cause.ATTEMPTS);
    assertThat(deadLetter.reason()).endsWith("nullResult returned null");
  }

  @Test
  void aMessageThatDoesNotFitTheParametersIsAFailedAttempt() {
    producer.send("unfit", Message.of("Müller".getBytes(ISO_8859_1)).withHeader("ward", "3"));
    producer.send("unfit", Message.of("Müller"));

    assertThat(deadLetters("unfit", 2))
        .allMatch(deadLetter -> deadLetter.cause() == DeadLetter.Cause.ATTEMPTS)
        .extracting(DeadLetter::reason)
        .satisfiesExactly(
            reason -> assertThat(reason).contains("the payload is not UTF-8", "@OrdoText"),
            reason -> assertThat(reason).isEqualTo("the header ward is missing"));
  }

  @Test
  void textIsReadAndWrittenByItsMsh18() {
    String order = "MSH|^~\\&" + "|".repeat(16) + "%s\rPID|Müller\r";
    for (String msh18 : List.of("UNICODE UTF-8", "8859/2", "8859/1")) {
      producer.send("hl7", Message.of(order.formatted(msh18).getBytes(ISO_8859_1)));
    }

    awaitReceived("hl7", order.formatted("8859/1") + "NTE|5 µg\r");
    assertThat(deadLetters("hl7", 2))
        .allMatch(deadLetter -> deadLetter.cause() == DeadLetter.Cause.ATTEMPTS)
        .extracting(DeadLetter::reason)
        .satisfiesExactly(
            reason -> assertThat(reason).startsWith("the payload is not UTF-8 at byte"),
            reason -> assertThat(reason).contains("the result", "not in ISO-8859-2"));
  }

  @Test
  void skipMarkersReachAConsumerThatAsksForThem() {
    producer.send("filter", Message.of(""));
    producer.send("filter", Message.of("kept"));

    awaitReceived("filter", "FILTERED", "kept");
  }

  @Test
  void aConsumersAnswerTakesEffect() {
    producer.send("answers", Message.of("bad"));
    producer.send("answers", Message.of(new byte[] {(byte) 0xff}));
    producer.send("answers", Message.of("good"));

    awaitReceived("answers", "good");
    assertThat(deadLetters("answers", 2))
        .satisfiesExactly(
            own -> {
              assertThat(own.cause()).isEqualTo(DeadLetter.Cause.DELIVERY_REJECTED);
              assertThat(own.reason()).isEqualTo("unknown test");
            },
            unfit -> {
              assertThat(unfit.cause()).isEqualTo(DeadLetter.Cause.DELIVERY_ATTEMPTS);
              assertThat(unfit.reason()).startsWith("the payload is not UTF-8");
            });
    assertThat(admin.getInterface("answers").destination("lab").holder())
        .startsWith("ward_app/")
        .endsWith(".answer");
  }

  @Test
  void aTransactionalConsumerRollsBackBeforeItsRetry() {
    producer.send("rows", Message.of("x"));

    eventually().until(() -> admin.getInterface("rows").destination("default").checkpoint() == 1);
    assertThat(database.queryForList("select attempts from tries", Integer.class))
        .containsExactly(1);
  }

  @Test
  void aConsumerResumesAfterItsStoredPosition() {
    awaitReceived("resumed", "3");
    awaitReceived("owned", "3");
  }

  private List<DeadLetter> deadLetters(String name, int count) {
    return eventually().until(() -> admin.listDeadLetters(name).toList(), l -> l.size() == count);
  }

  private static void awaitReceived(String name, String... expected) {
    eventually().until(() -> received(name).size() >= expected.length);
    assertThat(received(name)).containsExactly(expected);
  }

  private static List<String> received(String name) {
    return received.computeIfAbsent(name, _ -> new CopyOnWriteArrayList<>());
  }

  @SpringBootConfiguration
  @EnableAutoConfiguration
  @EnableTransactionManagement
  @Import({Stages.class, Receivers.class, Rows.class})
  static class Application {
    @Bean
    DataSource dataSource() {
      return new EmbeddedDatabaseBuilder().setType(EmbeddedDatabaseType.H2).build();
    }

    @Bean
    JdbcTransactionManager transactionManager(DataSource dataSource) {
      return new JdbcTransactionManager(dataSource);
    }

    @Bean
    JdbcTemplate database(DataSource dataSource) {
      JdbcTemplate database = new JdbcTemplate(dataSource);
      database.execute("create table tries (attempts int)");
      return database;
    }

    @Bean
    PositionStore store() {
      return (destination, names) -> Map.of("resumed", stored);
    }

    @Bean
    PositionLookup storedPositions() {
      return (name, destination) ->
          Optional.of(stored).filter(p -> name.equals("resumed") && destination.equals("default"));
    }
  }

  static class Stages {
    @OrdoWorker(stage = "${app.stage}", concurrency = "#{2 * 4}")
    String upper(String text) {
      return text.toUpperCase(Locale.ROOT);
    }

    @OrdoWorker(stage = "nothing", interfacePrefix = "ch")
    void nothing() {}

    @OrdoWorker(stage = "nothing", interfacePrefix = "other/")
    String nothing(String text) {
      return "wrong prefix";
    }

    @OrdoWorker(stage = "bytes")
    byte[] bytes(byte[] payload) {
      return (new String(payload, UTF_8) + "!").getBytes(UTF_8);
    }

    @OrdoWorker(stage = "later")
    CompletableFuture<String> later(
        Map<String, String> headers, @OrdoHeader("bed") Optional<String> bed, Assignment message) {
      return supplyAsync(() -> message.decode(UTF_8) + headers.get("ward") + bed.orElse("-"));
    }

    @OrdoWorker(stage = "hl7")
    String hl7(String order) {
      return order + "NTE|5 µg\r";
    }

    @OrdoWorker(stage = "items")
    String items(List<OrderItem> items) {
      return items.stream().map(item -> item.decode(UTF_8)).collect(joining("+"));
    }

    @OrdoWorker(stage = "throws")
    void fail(String text) throws IOException {
      throw new IOException(text);
    }

    @OrdoWorker(stage = "fails-later")
    CompletableFuture<Void> failLater(String text) {
      return failedFuture(new IOException(text));
    }

    @OrdoWorker(stage = "null")
    String nullResult() {
      return null;
    }

    @OrdoWorker(stage = "unfit")
    void unfit(String text, @OrdoHeader("ward") String ward) {}

    @OrdoWorker(stage = "filter")
    Outcome filter(String text) {
      return text.isEmpty() ? Outcome.filter("empty") : Outcome.complete();
    }
  }

  static class Receivers {
    @OrdoConsumer("${app.interfaces}")
    void receive(Delivery delivery, String text) {
      received(delivery.interfaceName()).add(text);
    }

    @OrdoConsumer(interfaces = "filter", skipMarkers = true)
    void markers(Delivery delivery) {
      received("filter")
          .add(delivery.skip().map(s -> s.reason().name()).orElseGet(() -> delivery.decode(UTF_8)));
    }

    @OrdoConsumer(interfaces = "answers", destination = "lab")
    Answer answer(String text) {
      if (text.equals("bad")) {
        return Answer.reject("unknown test");
      }
      received("answers").add(text);
      return Answer.ack();
    }

    @OrdoText(charset = "${app.charset:ISO-8859-1}")
    @OrdoConsumer("hl7")
    void latin(String text) {
      received("hl7").add(text);
    }

    @OrdoConsumer(
        interfacePrefix = "resu",
        ownPrefix = true,
        destination = "owned",
        positions = "store")
    void own(String text) {
      received("owned").add(text);
    }

    @OrdoConsumer(interfaces = "resumed", positions = "storedPositions")
    void resume(String text) {
      received("resumed").add(text);
    }
  }

  static class Rows {
    private final JdbcTemplate database;

    Rows(JdbcTemplate database) {
      this.database = database;
    }

    @Transactional
    @OrdoConsumer("rows")
    public void store(Delivery delivery) {
      database.update("insert into tries values (?)", delivery.attempts());
      if (delivery.attempts() == 0) {
        throw new IllegalStateException();
      }
    }
  }
}
