package io.ordo.hapi;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import ca.uhn.hl7v2.AcknowledgmentCode;
import ca.uhn.hl7v2.ErrorCode;
import ca.uhn.hl7v2.HL7Exception;
import ca.uhn.hl7v2.model.Message;
import ca.uhn.hl7v2.model.v251.message.ACK;
import ca.uhn.hl7v2.util.Terser;
import io.ordo.junit.OrdoExtension;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicInteger;
import org.awaitility.Awaitility;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** HAPI sends orders to the gateway, which delivers them to HAPI. */
class GatewayTest {
  @RegisterExtension static final OrdoExtension ordo = OrdoExtension.perClass();

  private static Certificates certificates;

  @TempDir Path directory;
  private final String name = "hapi-" + UUID.randomUUID();
  private final Deque<AutoCloseable> running = new ArrayDeque<>();
  private Peer sender;
  private Peer laboratory;
  private Gateway gateway;
  private int port;

  @BeforeAll
  static void createCertificates(@TempDir Path directory) {
    Awaitility.setDefaultTimeout(Duration.ofMinutes(2));
    Awaitility.setDefaultPollInterval(Duration.ofMillis(20));
    // HAPI's threads throw when a test closes their sockets.
    Awaitility.doNotCatchUncaughtExceptionsByDefault();
    certificates = Certificates.create(ordo.server(), directory);
  }

  @AfterEach
  void stop() throws Exception {
    while (!running.isEmpty()) {
      running.pop().close();
    }
  }

  @ParameterizedTest(name = "TLS: {0}")
  @ValueSource(booleans = {false, true})
  void ordersArriveOnceInOrderAndUnchanged(boolean tls) throws Exception {
    start(tls, Message::generateACK);
    List<String> orders = new ArrayList<>();
    for (int id = 1; id <= 20; id++) {
      String order = id % 2 == 0 ? order(id) : order(id).replace("UNICODE UTF-8", "8859/1");
      assertReply(sender.send(port, order), "AA", id);
      orders.add(order);
    }
    assertReply(sender.send(port, order(20)), "AA", 20);

    ACK conflict = assertReply(sender.send(port, order(20).replace("4711", "4712")), "AR", 20);
    assertThat(conflict.getERR().getHL7ErrorCode().getIdentifier().getValue()).isNotEmpty();

    String enhanced = order(21).replace("2.5.1||||||", "2.5.1|||AL|NE||");
    assertReply(sender.send(port, enhanced), "CA", 21);
    orders.add(enhanced);

    await().until(() -> laboratory.received().contains(enhanced));
    assertThat(laboratory.received()).isEqualTo(orders);
    assertThat(gateway.log()).doesNotContain("P4711X");
  }

  @ParameterizedTest(name = "TLS: {0}")
  @ValueSource(booleans = {false, true})
  void anExceptionInTheLaboratoryIsRetriedAndARejectionIsADeadLetter(boolean tls) throws Exception {
    AtomicInteger failures = new AtomicInteger(2);
    start(
        tls,
        message -> {
          String id = new Terser(message).get("MSH-10");
          if (id.equals("1") && failures.getAndDecrement() > 0) {
            throw new HL7Exception("the database is busy");
          }
          if (id.equals("2")) {
            HL7Exception error = new HL7Exception("no such test", ErrorCode.TABLE_VALUE_NOT_FOUND);
            return message.generateACK(AcknowledgmentCode.AR, error);
          }
          return message.generateACK();
        });
    for (int id = 1; id <= 3; id++) {
      assertReply(sender.send(port, order(id)), "AA", id);
    }

    await().until(() -> laboratory.received().contains(order(3)));
    assertThat(laboratory.received())
        .containsExactly(order(1), order(1), order(1), order(2), order(3));
    assertThat(ordo.server().run("dlq", "list", name, "-o", "json"))
        .containsOnlyOnce("\"sequence\"")
        .containsPattern("\"sequence\":\\s*2\\b")
        .contains("AR: Table value not found");
  }

  @Test
  void aLaboratoryWithAnUntrustedCertificateGetsNothing() throws Exception {
    Certificates other = Certificates.create(ordo.server(), directory.resolve("other"));
    laboratory = new Peer(other.context("laboratory", certificates));
    connect(true, Message::generateACK);
    assertReply(sender.send(port, order(1)), "AA", 1);

    await().untilAsserted(() -> assertThat(ordo.server().run("why", name)).contains("certificate"));
    assertThat(laboratory.received()).isEmpty();
  }

  private void start(boolean tls, Peer.Application application) throws Exception {
    laboratory = new Peer(tls ? certificates.context("laboratory", certificates) : null);
    connect(tls, application);
  }

  private void connect(boolean tls, Peer.Application application) throws Exception {
    running.push(laboratory);
    // Without the breaker, the laboratory gets a rejected order exactly once.
    ordo.server().run("interface", "create", name, "--breaker-failures=0");
    int laboratoryPort = laboratory.serve(application);
    gateway =
        new Gateway(ordo.server(), directory, name, laboratoryPort, tls ? certificates : null);
    running.push(gateway);
    port = gateway.port();
    sender = new Peer(tls ? certificates.context("sender", certificates) : null);
    running.push(sender);
  }

  private static ACK assertReply(Message reply, String code, int id) {
    assertThat(reply).isInstanceOf(ACK.class);
    ACK ack = (ACK) reply;
    assertThat(ack.getMSA().getAcknowledgmentCode().getValue()).isEqualTo(code);
    assertThat(ack.getMSA().getMessageControlID().getValue()).isEqualTo(String.valueOf(id));
    assertThat(ack.getMSH().getReceivingApplication().getNamespaceID().getValue()).isEqualTo("HIS");
    return ack;
  }

  private static String order(int id) {
    return """
    MSH|^~\\&|HIS|WARD|LAB|HOSP|20260101120000||ORM^O01^ORM_O01|%1$d|P|2.5.1||||||UNICODE UTF-8
    PID|1||P4711X||Prüfung^Größe
    ORC|NW|%1$d
    OBR|1|%1$d||24326-1^Na \\T\\ K^LN
    """
        .formatted(id)
        .replace('\n', '\r');
  }
}
