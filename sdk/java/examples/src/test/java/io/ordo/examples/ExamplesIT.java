package io.ordo.examples;

import static java.util.concurrent.TimeUnit.MINUTES;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.InstanceOfAssertFactories.STRING;
import static org.awaitility.Awaitility.await;

import io.ordo.Admin;
import io.ordo.Order;
import io.ordo.OrdoClient;
import io.ordo.junit.OrdoServer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.sql.DriverManager;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Runs each example as a user would, with the script {@code run}. */
class ExamplesIT {
  private record Program(Process process, Path out, Path err) {
    String output() throws IOException {
      return Files.readString(out);
    }

    String finish(int status) throws Exception {
      assertThat(process.waitFor(5, MINUTES)).as("ended in time").isTrue();
      assertThat(process.exitValue()).as(Files.readString(err)).isEqualTo(status);
      assertThat(Files.readString(err)).doesNotContain("sun.misc.Unsafe", "restricted method");
      return output();
    }

    String terminate() throws Exception {
      process.destroy();
      return finish(143);
    }
  }

  @TempDir Path directory;
  private final List<Process> processes = new ArrayList<>();
  private final Map<String, String> environment = new HashMap<>();

  @AfterEach
  void killLeftovers() {
    for (Process process : processes) {
      process.descendants().forEach(ProcessHandle::destroyForcibly);
      process.destroyForcibly().onExit().join();
    }
  }

  @Test
  void diagnosticOrdersArriveInOrderAndLeaveNoFiles() throws Exception {
    Path temporary = Files.createDirectory(directory.resolve("tmp"));
    environment.put("JDK_JAVA_OPTIONS", "-Djava.io.tmpdir=" + temporary);
    environment.put("ORDO_CA", "of-another-cluster.crt");

    String output = start("DiagnosticOrders", "").finish(0);

    assertThat(output).contains("sent 200 orders", "received 196, once each and in order");
    assertThat(output.lines().filter(line -> line.contains("no PID segment"))).hasSize(4);
    assertThat(temporary).isEmptyDirectory();
  }

  @Test
  void aMigrationKeepsEveryOrderInPlaceAndLeavesNoFiles() throws Exception {
    // Under root, PostgreSQL runs as another user, who must be able to reach its directory.
    Files.setPosixFilePermissions(directory, PosixFilePermissions.fromString("rwx--x--x"));
    Path temporary = Files.createDirectory(directory.resolve("tmp"));
    environment.put("JDK_JAVA_OPTIONS", "-Djava.io.tmpdir=" + temporary);
    environment.put("ORDO_CA", "of-another-cluster.crt");

    String output = start("Migration", "", "--small").finish(0);

    assertThat(output.lines().filter(line -> line.contains("Difference:")))
        .singleElement(STRING)
        .containsPattern("lab/site0/ward01, message ID:.*: the segment PID differs");
    assertThat(output)
        .contains("Killed the bridge", "Killed the leader", "once each and in order")
        .contains("4 interfaces are on Ordo, and 2 are back on the old system");
    assertThat(temporary).isEmptyDirectory();
  }

  @Test
  void aFailureOrAnUnknownExampleExitsWithAnError() throws Exception {
    environment.put("ORDO_PROGRAM", directory.resolve("missing").toString());

    start("DiagnosticOrders", "").finish(1);
    start("Migration", "").finish(1);
    start("Migration", "", "--tiny").finish(2);
    start("", "").finish(2);
    start("Unknown", "").finish(2);
  }

  @Test
  void theShortProgramsWorkTogether() throws Exception {
    try (OrdoServer ordo = OrdoServer.start();
        OrdoClient client = OrdoClient.connect(ordo.address())) {
      Admin admin = client.admin().timeout(Duration.ofMinutes(2));
      environment.put("ORDO_CLUSTER", ordo.address());
      ordo.run("interface", "create", "orders", "--stage", "validate");
      Program worker = start("ValidateOrders", "");
      Program printer = start("PrintOrders", "");
      Program watch = start("WatchOutcomes", "");

      assertThat(start("ProduceLines", " first \n\nthird\n").finish(0))
          .isEqualTo("accepted as 1\naccepted as 2\naccepted as 3\n");
      eventually(() -> watch.output().contains("3: DELIVERED"));
      assertThat(printer.terminate()).isEqualTo("1:  first \n3: third\n");
      assertThat(watch.terminate().lines().distinct())
          .containsExactly("1: DELIVERED", "2: SKIPPED", "3: DELIVERED");

      Program store = start("StoreOrders", "");
      ordo.run("produce", "orders", "--file", Files.writeString(file(), "a\nb\n").toString());
      eventually(() -> admin.getInterface("orders").destination("default").checkpoint() == 5);
      store.terminate();
      assertThat(storedOrders()).containsExactly("a", "b");

      worker.terminate();
      assertThat(start("OrderInParts", "").finish(0)).isEqualTo("accepted as 6\n");
      assertThat(start("OrderInParts", "").finish(0)).isEqualTo("accepted as 6\n");
    }
  }

  @Test
  void theRecipesKeepTheOrderOutlastAnOutageAndReadItems() throws Exception {
    try (OrdoServer ordo = OrdoServer.start();
        OrdoClient client = OrdoClient.connect(ordo.address())) {
      environment.put("ORDO_CLUSTER", ordo.address());
      ordo.run("interface", "create", "FIFO", "--stage", "check", "--stage", "enrich");
      ordo.run("interface", "create", "SHIP", "--stage", "book", "--stage", "track");
      ordo.run("interface", "create", "MAIL");
      ordo.run("interface", "create", "PARTS", "--stage", "cook");
      ordo.run("produce", "FIFO", "--file", Files.writeString(file(), "12\n13\n14\n").toString());
      for (String item : new String[] {"backorder", "book"}) {
        String input = Files.writeString(file(), item).toString();
        ordo.run("produce", "SHIP", "--header", "order=" + item, "--file", input);
      }
      Order order = client.orders().timeout(Duration.ofMinutes(2)).begin("PARTS", new UUID(1, 1));
      order.add("first", "soup");
      order.add("second", "bread");
      order.finish(2);

      Program recipes = start("Recipes", "");

      eventually(() -> recipes.output().contains("bread"));
      assertThat(ordo.run("consume", "FIFO", "--count", "3").lines())
          .containsExactly("12, enriched", "14, enriched");
      assertThat(ordo.run("consume", "MAIL", "--count", "1")).startsWith("shipped as TRACK-");
      // The parcel on back order is still at the head.
      assertThat(client.admin().timeout(Duration.ofMinutes(2)).getInterface("SHIP").watermark())
          .isZero();
      assertThat(recipes.terminate().lines().distinct())
          .containsExactly("first: soup", "second: bread");
    }
  }

  private List<String> storedOrders() throws Exception {
    List<String> bodies = new ArrayList<>();
    try (var database = DriverManager.getConnection("jdbc:h2:" + directory.resolve("orders"));
        var statement = database.createStatement();
        var rows = statement.executeQuery("SELECT body FROM orders ORDER BY id")) {
      while (rows.next()) {
        bodies.add(rows.getString(1));
      }
    }
    return bodies;
  }

  private Program start(String example, String input, String... options) throws IOException {
    Path out = file();
    Path err = file();
    ProcessBuilder builder =
        new ProcessBuilder(Path.of("run").toAbsolutePath().toString(), example)
            .directory(directory.toFile())
            .redirectInput(Files.writeString(file(), input).toFile())
            .redirectOutput(out.toFile())
            .redirectError(err.toFile());
    builder.command().addAll(List.of(options));
    builder.environment().keySet().removeIf(name -> name.matches("ORDO_(?!TEST_PROGRAM).*"));
    builder.environment().putAll(environment);
    Process process = builder.start();
    processes.add(process);
    return new Program(process, out, err);
  }

  private Path file() throws IOException {
    return Files.createTempFile(directory, "example", ".txt");
  }

  private static void eventually(Callable<Boolean> condition) {
    await().atMost(3, MINUTES).until(condition);
  }
}
