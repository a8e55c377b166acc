package io.ordo.guide;

import io.opentelemetry.api.OpenTelemetry;
import io.ordo.Assignment;
import io.ordo.Consumer;
import io.ordo.Message;
import io.ordo.MessageHandler;
import io.ordo.OrdoClient;
import io.ordo.Outcome;
import io.ordo.Producer;
import io.ordo.StageHandler;
import io.ordo.Worker;
import io.ordo.admin.InterfaceConfig;
import io.ordo.admin.StageConfig;
import io.ordo.jdbc.JdbcReceiver;
import io.ordo.junit.OrdoExtension;
import io.ordo.opentelemetry.OrdoTracing;
import io.ordo.spring.OrdoConsumer;
import io.ordo.spring.OrdoHeader;
import io.ordo.spring.OrdoWorker;
import java.nio.file.Path;
import java.sql.SQLException;
import javax.net.ssl.SSLContext;
import javax.sql.DataSource;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.stereotype.Component;
import org.springframework.test.context.DynamicPropertyRegistry;
import org.springframework.test.context.DynamicPropertySource;
import org.springframework.transaction.annotation.Transactional;

/**
 * The code blocks of docs/guides/java.md, which are compiled but not run. The manual's test checks
 * that the page quotes them exactly. They are in this module because its tests have all the
 * libraries that they use, and in a package of their own so that they can use only public API.
 */
@SuppressWarnings({"ClassCanBeStatic", "UnusedVariable"})
abstract class GuideSnippets {
  interface Receiver {
    void send(byte[] payload);
  }

  void connect() {
    OrdoClient local = OrdoClient.connect("127.0.0.1:7400");
    OrdoClient configured = OrdoClient.fromEnvironment();
    OrdoClient secured =
        OrdoClient.builder()
            .addresses("10.0.0.1:7400", "10.0.0.2:7400")
            .ca(Path.of("ca.crt"))
            // Or .certificate(Path.of("lab.crt"), Path.of("lab.key"))
            .tokenFile(Path.of("lab.token"))
            .build();
  }

  void connectWithStores(char[] password, SSLContext context) {
    OrdoClient withStores =
        OrdoClient.builder()
            .environment()
            .trustStore(Path.of("trust.p12"), password)
            .keyStore(Path.of("lab.p12"), password)
            .build();
    OrdoClient withContext = OrdoClient.builder().environment().sslContext(context).build();
  }

  void chain(OrdoClient client) {
    StageConfig enrich = StageConfig.named("enrich").chained(true).build();
    var config = InterfaceConfig.builder().stages("validate").stage(enrich).build();
    client.admin().createInterface("orders", config);
  }

  void trace(OpenTelemetry openTelemetry) {
    OrdoClient client =
        OrdoClient.builder().environment().observer(OrdoTracing.create(openTelemetry)).build();
  }

  void produceProcessAndConsume(OrdoClient client, String text, Receiver laboratory) {
    Producer producer = client.producer().start();
    long sequence = producer.send("orders", Message.of(text).withKey("patient-17")).sequence();

    StageHandler validate = a -> a.payloadSize() > 0 ? Outcome.complete() : Outcome.reject("empty");
    Worker worker = client.worker().stage("validate", validate).start();

    Consumer consumer = client.consumer().start();
    consumer.subscribe("orders", delivery -> laboratory.send(delivery.payload()));
    consumer.run(); // Blocks until the JVM shuts down, and throws if the consumer fails.
  }

  void ownPrefix(Consumer consumer, Receiver laboratory) {
    MessageHandler handler = delivery -> laboratory.send(delivery.payload());
    consumer.ownPrefix("ward/", "lis", to -> consumer.subscribe(to, handler));
  }

  Outcome enrich(Assignment work) {
    String order = work.hl7Text();
    String end = order.endsWith("\r") ? "" : "\r";
    return Outcome.complete(order + end + "NTE|1||insurance checked\r");
  }

  @Component
  class Laboratory {
    @OrdoWorker(stage = "validate")
    Outcome validate(String order) {
      return order.contains("\rPID|") ? Outcome.complete() : Outcome.reject("no PID segment");
    }

    @Transactional(rollbackFor = Exception.class)
    @OrdoConsumer(interfacePrefix = "ward/", ownPrefix = true, destination = "lis")
    public void store(String order, @OrdoHeader("ward") String ward) {
      // The message is acknowledged after the commit.
    }
  }

  void storeExactlyOnce(Consumer consumer, DataSource dataSource) throws SQLException {
    JdbcReceiver receiver = JdbcReceiver.create(dataSource);
    receiver.subscribe(
        consumer,
        "orders",
        (connection, delivery) -> {
          try (var insert = connection.prepareStatement("INSERT INTO orders (body) VALUES (?)")) {
            insert.setString(1, delivery.hl7Text());
            insert.executeUpdate();
          }
        });
  }

  @SpringBootTest
  class LaboratoryTest {
    @RegisterExtension static final OrdoExtension ordo = OrdoExtension.shared();

    @DynamicPropertySource
    static void properties(DynamicPropertyRegistry registry) {
      registry.add("ordo.cluster", ordo::address);
    }
  }
}
