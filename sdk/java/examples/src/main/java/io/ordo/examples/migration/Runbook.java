package io.ordo.examples.migration;

import static io.ordo.examples.migration.Laboratory.Source.OLD;
import static io.ordo.examples.migration.Laboratory.Source.ORDO;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.stream.Collectors.joining;
import static java.util.stream.Collectors.toMap;

import io.ordo.Worker;
import io.ordo.admin.InterfaceInfo;
import io.ordo.examples.diagnostics.Bridge;
import io.ordo.examples.diagnostics.Broker;
import io.ordo.examples.migration.Comparison.Difference;
import io.ordo.examples.migration.OldSystem.Row;
import jakarta.jms.JMSConsumer;
import jakarta.jms.JMSContext;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.function.Predicate;
import org.apache.activemq.artemis.jms.client.ActiveMQConnectionFactory;

/** The operator's steps of docs/guides/migration.md, and the faults that happen during them. */
public final class Runbook {
  private static final String TEMPLATES =
      """
      [template.lab]
      stages = ["validate", "enrich"]
      destinations = ["laboratory"]
      held = true

      [template.numbered]
      template = "lab"
      first_sequence = "pending"

      [template.shadow]
      stages = ["shadow-validate", "shadow-enrich"]
      destinations = ["shadow-laboratory"]
      """;

  private final Scope scope;
  private final Size size;
  private final Laboratory laboratory = new Laboratory();
  private final Cluster ordo;
  private final Broker broker;
  private final ActiveMQConnectionFactory jms;
  private final OldSystem old;
  private final Wards wards;
  private final JMSConsumer laboratoryQueue;
  private final AutoCloseable receiving;
  private final String bridgeAddress;
  private Bridge bridge;
  private long deadLettersExported;

  /** Starts an empty cluster, and the old system under load. */
  public Runbook(Scope scope, Size size) throws Exception {
    this.scope = scope;
    this.size = size;
    System.out.println(
        "Starting three Ordo nodes, PostgreSQL, ActiveMQ Artemis and the old system.");
    ordo = new Cluster(scope);
    bridgeAddress = "127.0.0.1:" + scope.freePort();
    Postgres postgres = new Postgres(scope);
    broker = scope.open(() -> new Broker(scope.directory()));
    jms = scope.open(() -> new ActiveMQConnectionFactory(broker.url()));
    old = new OldSystem(scope, postgres, jms);
    JMSContext context = scope.open(jms::createContext);
    laboratoryQueue = context.createConsumer(context.createQueue("laboratory"));
    receiving =
        scope.repeat("the laboratory", 0, () -> laboratory.receive(laboratoryQueue.receive(100)));
    wards = new Wards(scope, jms, size, laboratory);
    System.out.printf(
        "The wards send up to %d orders a second on %d interfaces.%n",
        size.ordersPerSecond(), size.interfaces().size());
  }

  /** Runs all steps, and throws an exception if a check fails. */
  public void run() throws Exception {
    scope.await("the old system delivers", () -> laboratory.cameFrom(size.interfaces(), OLD));
    putBridgeInFront();
    tryInShadow(size.interfaces(0).subList(0, size.shadows()));

    scope.open(() -> Stages.startWorker(ordo.client()));
    switchOverDuringOutages(0);
    for (int site = 1; site < size.sites() - 1; site++) {
      switchOver(site, "lab");
      if (site == size.sites() / 2) {
        System.out.printf("  Killed the leader, node %d.%n", ordo.killLeaderAndRestart());
      }
      awaitOldSystem(site);
      endHolds(site);
    }
    switchOverWithNumbers(size.sites() - 1);
    scope.await("Ordo delivers", () -> laboratory.cameFrom(size.interfaces(), OLD, ORDO));

    switchBack(0);
    checkResult(0);
  }

  private void putBridgeInFront() throws Exception {
    System.out.println("Putting the bridge in front of the old system.");
    Path configuration = scope.directory().resolve("bridge.toml");
    try (InputStream template = Runbook.class.getResourceAsStream("/migration-bridge.toml")) {
      Files.writeString(
          configuration,
          new String(template.readAllBytes(), UTF_8)
              .replace("@CLUSTER@", String.join("\", \"", ordo.addresses()))
              .replace("@HTTP@", bridgeAddress)
              .replace("@BROKER@", broker.url()));
    }
    bridge = scope.open(() -> new Bridge(configuration, scope.log("bridge")));
    bridge.init();
    old.moveIntakeTo("orders.old");
    bridge.run();
    scope.await("the bridge is ready", () -> Http.isOk(bridgeAddress, "/readyz"));
  }

  private void tryInShadow(List<String> names) throws Exception {
    System.out.printf("Trying %d interfaces in shadow.%n", names.size());
    List<String> shadows = names.stream().map(name -> Shadow.PREFIX + name).toList();
    apply("shadow.toml", "shadow", shadows, "shadow");
    Worker worker = scope.open(() -> Stages.startShadowWorker(ordo.client()));
    Shadow shadow = scope.open(() -> new Shadow(ordo.client(), names));
    scope.await(
        "each shadow has had valid and invalid orders",
        () -> names.stream().allMatch(name -> shadow.outputs(name).size() >= Wards.INVALID_EVERY));
    UUID planted = Comparison.id(wards.sendOrder(names.get(1), "Müller^Zoë"));
    scope.await("the shadow has the unusual order", () -> shadow.has(names.get(1), planted));
    shadow.close();
    worker.close();

    List<UUID> differing = new ArrayList<>();
    for (String name : names) {
      differing.addAll(compare(name, shadow.outputs(name)));
    }
    if (!differing.equals(List.of(planted))) {
      throw new IllegalStateException("the comparison should name only the planted difference");
    }
    System.out.printf(
        "  Compared %d orders. The difference was planted: the shadow's worker only knows ASCII.%n",
        names.stream().mapToInt(name -> shadow.outputs(name).size()).sum());
    for (String name : names) {
      ordo.admin().deleteInterface(Shadow.PREFIX + name, /* discard= */ true);
    }
  }

  /** Prints how a shadow's output differs from the old system's, and returns the orders' ids. */
  private List<UUID> compare(String name, List<Output> shadow) throws Exception {
    UUID last = shadow.get(shadow.size() - 1).id();
    scope.await(
        "the old system has caught up with the shadow of " + name,
        () -> old.finished(name).stream().anyMatch(row -> row.output().id().equals(last)));
    List<Row> rows = old.finished(name);
    Map<UUID, String> jmsIds =
        rows.stream().collect(toMap(row -> row.output().id(), Row::messageId));
    List<UUID> differing = new ArrayList<>();
    for (Difference it : Comparison.compare(rows.stream().map(Row::output).toList(), shadow)) {
      String id = jmsIds.getOrDefault(it.id(), it.id().toString());
      System.out.printf("  Difference: %s, message %s: %s.%n", name, id, it.what());
      differing.add(it.id());
    }
    return differing;
  }

  /** Creates a site's interfaces held, which sends their next orders to Ordo. */
  private void switchOver(int site, String template) throws Exception {
    System.out.printf("Switching %s over.%n", Size.prefix(site));
    apply("site" + site + ".toml", template, size.interfaces(site), reason(site));
  }

  /** The reason of a batch's holds. */
  private static String reason(int site) {
    return "switch-site" + site;
  }

  /** Without the holds, Ordo's orders would overtake those that wait in the old system. */
  private void switchOverDuringOutages(int site) throws Exception {
    old.setDeliveryDown(true);
    scope.await(
        "orders wait in the old system",
        () -> old.unfinished(Size.prefix(site)).size() >= size.wards());
    switchOver(site, "lab");
    killBridge();
    awaitEach(
        site,
        "has orders and a consumer",
        it -> it.watermark() >= 2 && !it.destination("laboratory").holder().isEmpty());
    System.out.printf(
        "  The old delivery service is down with %d of these orders, and Ordo holds later ones.%n",
        old.unfinished(Size.prefix(site)).size());
    old.setDeliveryDown(false);
    awaitOldSystem(site);
    endHolds(site);
  }

  /** The whole queue waits until the first sequences of these interfaces are set. */
  private void switchOverWithNumbers(int site) throws Exception {
    laboratory.requireNumbers(size.interfaces(site));
    switchOver(site, "numbered");
    awaitOldSystem(site);
    Map<String, Long> checkpoints =
        old.finished(Size.prefix(site)).stream()
            .collect(toMap(Row::name, Row::sequence, Math::max));
    Files.write(
        scope.directory().resolve("checkpoints.csv"),
        checkpoints.entrySet().stream().map(it -> it.getKey() + "," + it.getValue()).toList());
    operate("interface", "set-first-sequences", "checkpoints.csv", "--prefix", Size.prefix(site));
    System.out.println("  These interfaces continue the old system's numbers.");
    endHolds(site);
  }

  /** Each of the three conditions proves something only after the one before it. */
  private void awaitOldSystem(int site) throws Exception {
    String query =
        size.interfaces(site).stream().map(name -> "interface=" + name).collect(joining("&"));
    scope.await(
        "the bridge has committed its last forward",
        () -> Http.isOk(bridgeAddress, "/owner?" + query));
    String marker = wards.sendMarker();
    scope.await("the old system has taken in every forward", () -> old.hasMarker(marker));
    scope.await(
        "the old system's checkpoints are at its last orders",
        () -> old.unfinished(Size.prefix(site)).isEmpty());
  }

  private void endHolds(int site) throws Exception {
    operate("delivery", "resume", "--prefix", Size.prefix(site), "--reason", reason(site));
  }

  private void switchBack(int site) throws Exception {
    String prefix = Size.prefix(site);
    System.out.printf("Switching %s back.%n", prefix);
    operate("interface", "drain", "--prefix", prefix);
    awaitEach(site, "is drained", Runbook::isDrained);
    deadLettersExported += operate("dlq", "export", "--prefix", prefix).lines().count();
    operate("dlq", "discard", "--prefix", prefix);
    operate("interface", "switch-back", "--prefix", prefix);
    if (size.killsAtSwitchBack()) {
      killBridge();
    }
    scope.await(
        "the old system delivers again",
        () -> laboratory.cameFrom(size.interfaces(site), OLD, ORDO, OLD));
  }

  private void checkResult(int siteBack) throws Exception {
    wards.stop();
    scope.await("the laboratory has every valid order", laboratory::hasEveryOrder);
    scope.await("every invalid order is accounted for", () -> rejected() >= wards.invalid());
    // Only when neither system has anything left can a late duplicate be ruled out.
    scope.await("the bridge has taken every order", () -> broker.isEmpty("orders"));
    scope.await("the old system has taken every order", () -> broker.isEmpty("orders.old"));
    scope.await("the old system has finished", () -> old.unfinished("lab/").isEmpty());
    scope.await("Ordo has finished", () -> list("lab/").stream().allMatch(Runbook::isDrained));
    bridge.close();
    receiving.close();
    scope.await(
        "the laboratory's queue is empty",
        () -> !laboratory.receive(laboratoryQueue.receiveNoWait()) && broker.isEmpty("laboratory"));

    List<String> back = size.interfaces(siteBack);
    List<String> moved = size.interfaces().stream().filter(name -> !back.contains(name)).toList();
    if (!laboratory.cameFrom(moved, OLD, ORDO) || !laboratory.cameFrom(back, OLD, ORDO, OLD)) {
      throw new IllegalStateException("an order came from a system that did not own its interface");
    }
    if (!broker.isEmpty("orders.errors")) {
      throw new IllegalStateException("the bridge refused an order");
    }
    if (rejected() != wards.invalid()) {
      throw new IllegalStateException(
          rejected() + " orders were rejected, but " + wards.invalid() + " were invalid");
    }
    System.out.printf(
        "%d interfaces are on Ordo, and %d are back on the old system.%n",
        moved.size(), back.size());
    System.out.printf(
        "The laboratory received all %d valid orders, once each and in order.%n",
        laboratory.received());
    System.out.printf("The %d invalid ones were rejected.%n", wards.invalid());
  }

  /** Counts the old system's failed rows and Ordo's dead letters. */
  private long rejected() throws Exception {
    return old.finished("lab/").stream().filter(row -> row.stage().equals("failed")).count()
        + list("lab/").stream().mapToLong(InterfaceInfo::deadLetters).sum()
        + deadLettersExported;
  }

  private void killBridge() throws Exception {
    bridge.killAndRestart();
    System.out.println("  Killed the bridge.");
  }

  private void apply(String file, String template, List<String> names, String why)
      throws Exception {
    StringBuilder text = new StringBuilder(TEMPLATES);
    for (String name : names) {
      text.append("\n[[interface]]\nname = '%s'\ntemplate = '%s'\n".formatted(name, template));
    }
    Files.writeString(scope.directory().resolve(file), text);
    operate("apply", file, "--why", why);
  }

  /** Prints and runs an {@code ordo} command. */
  private String operate(String... arguments) throws Exception {
    System.out.println("  $ ordo " + String.join(" ", arguments));
    return ordo.run(arguments);
  }

  private void awaitEach(int site, String state, Predicate<InterfaceInfo> test) throws Exception {
    String prefix = Size.prefix(site);
    scope.await(
        "each interface of " + prefix + " " + state, () -> list(prefix).stream().allMatch(test));
  }

  private List<InterfaceInfo> list(String prefix) {
    return ordo.admin().listInterfaces(prefix);
  }

  private static boolean isDrained(InterfaceInfo info) {
    return info.destination("laboratory").checkpoint() == info.lastSequence();
  }
}
