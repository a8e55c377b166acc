package io.ordo.bridge;

import static io.ordo.bridge.Configs.BROKER;
import static io.ordo.bridge.Configs.CLUSTER;
import static io.ordo.bridge.Configs.RECEIVE;
import static io.ordo.bridge.Configs.SEND;
import static io.ordo.bridge.Configs.STAGE;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.io.InputStream;
import java.net.HttpURLConnection;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.regex.Pattern;
import org.junit.jupiter.api.Test;

/**
 * No released key, value, command, flag, route or metric of the bridge is gone. With {@code
 * -Drecord}, all that is offered now is added to the list.
 */
class ReleasedSurfaceTest {
  private static final Path RELEASED = Path.of("../../../tests/surface/released/bridge.txt");
  private static final String EXPECTED = "; expected one of ";
  private static final Pattern SAMPLE = Pattern.compile("(?m)^(\\w+)\\{(\\w+)=");

  /** For the prefix of each table's keys, a valid file with a place for one more of them. */
  private static final Map<String, String> TABLES =
      Map.of(
          "", CLUSTER + "%s\n" + BROKER + STAGE,
          "credentials.", CLUSTER + BROKER + STAGE + "[credentials]\n%s",
          "broker.", CLUSTER + BROKER + STAGE + "[broker]\n%s",
          "receive.", CLUSTER + BROKER + RECEIVE + "%s",
          "send.", CLUSTER + BROKER + SEND + "%s",
          "stage.", CLUSTER + BROKER + STAGE + "%s");

  /** The server cannot list its paths, so these are tried. */
  private static final List<String> PATHS = List.of("/healthz", "/readyz", "/metrics", "/owner");

  private static final List<String> COMMAND_LINES =
      List.of(
          "--config FILE",
          "--config FILE --check",
          "--config FILE --check --connect --scratch-queue NAME",
          "run --config FILE",
          "init --config FILE",
          "init --config FILE --route NAME",
          "--help",
          "-h");

  private final Set<String> offered = new TreeSet<>();

  @Test
  void everythingThatWasReleasedIsOffered() throws Exception {
    addConfiguration();
    addCommandLines();
    addRoutesAndMetrics();
    List<String> released = Files.readAllLines(RELEASED);
    assertThat(released.stream().filter(item -> !offered.contains(item)))
        .as("released, and no longer offered")
        .isEmpty();
    if (Boolean.getBoolean("record")) {
      Files.write(RELEASED, offered);
    }
    assertThat(Files.readAllLines(RELEASED)).isNotEmpty();
  }

  private void addConfiguration() {
    TABLES.forEach((prefix, file) -> {
      List<String> keys = expected(file.formatted("unknown = 1"));
      assertThat(keys).as("the keys of '%s'", prefix).isNotEmpty();
      for (String key : keys) {
        String item = "config " + prefix + key;
        offered.add(item);
        expected(file.formatted(key + " = 'unknown'"))
            .forEach(value -> offered.add(item + " " + value));
      }
    });
    expected(TABLES.get("stage.").formatted("outcomes = { A = 'unknown' }"))
        .forEach(value -> offered.add("config stage.outcomes " + value));
  }

  /** The keys or values that the error for this file lists, if it has such an error. */
  private static List<String> expected(String file) {
    try {
      ConfigReader.parse(file);
      return List.of();
    } catch (ConfigException e) {
      String[] parts = e.getMessage().split(EXPECTED, 2);
      return parts.length == 2 ? List.of(parts[1].split(", ", -1)) : List.of();
    }
  }

  private void addCommandLines() {
    for (String line : COMMAND_LINES) {
      offered.add("cli " + line + ": " + Arguments.parse(line.split(" ", -1)).command());
    }
  }

  private void addRoutesAndMetrics() throws IOException {
    RouteStatus route = new RouteStatus("orders", false);
    route.setActive();
    try (StatusServer server =
        new StatusServer(
            new InetSocketAddress(InetAddress.getLoopbackAddress(), 0),
            List.of(route),
            new OwnerReport(null, List.of()))) {
      for (String path : PATHS) {
        URI uri = URI.create("http://" + server.address() + path);
        var request = (HttpURLConnection) uri.toURL().openConnection(Proxy.NO_PROXY);
        if (request.getResponseCode() != HttpURLConnection.HTTP_NOT_FOUND) {
          offered.add("route get " + path);
        }
        if (request.getResponseCode() != HttpURLConnection.HTTP_OK) {
          continue;
        }
        try (InputStream body = request.getInputStream()) {
          SAMPLE
              .matcher(new String(body.readAllBytes(), UTF_8))
              .results()
              .forEach(sample -> offered.add("metric " + sample.group(1) + " " + sample.group(2)));
        }
      }
    }
  }
}
