package io.ordo.hapi;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import io.ordo.junit.OrdoServer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** An {@code ordo gateway} process with one listener and one receiver for one interface. */
final class Gateway implements AutoCloseable {
  private static final Pattern LISTENER =
      Pattern.compile("MLLP listener.*127\\.0\\.0\\.1:(\\d+)\\D");

  private final Process process;
  private final Path log;

  /** With {@code certificates}, both links use TLS and both ends present a certificate. */
  Gateway(OrdoServer ordo, Path directory, String name, int receiverPort, Certificates certificates)
      throws IOException {
    String config =
        """
        cluster = ["%s"]
        [outbound]
        pause_ms_min = 10
        pause_ms_max = 200
        [[listen]]
        interface = "%s"
        address = "127.0.0.1:0"
        [[send]]
        interface = "%2$s"
        address = "127.0.0.1:%d"
        """
            .formatted(ordo.address(), name, receiverPort);
    if (certificates != null) {
      config += "[listen.tls]\n%1$s[send.tls]\n%1$s".formatted(certificates.gatewaySettings());
    }
    Path file = Files.writeString(directory.resolve("gateway.toml"), config);
    log = directory.resolve("gateway.log");
    ProcessBuilder builder =
        new ProcessBuilder(ordo.program().toString(), "gateway", "--config", file.toString());
    builder.environment().keySet().removeIf(variable -> variable.startsWith("ORDO_"));
    process = builder.redirectErrorStream(true).redirectOutput(log.toFile()).start();
  }

  /** Waits until the gateway listens. */
  int port() throws IOException {
    await().until(() -> !process.isAlive() || LISTENER.matcher(log()).find());
    Matcher listener = LISTENER.matcher(log());
    assertThat(listener.find()).as(log()).isTrue();
    return Integer.parseInt(listener.group(1));
  }

  String log() throws IOException {
    return Files.readString(log);
  }

  @Override
  public void close() {
    process.destroyForcibly().onExit().join();
  }
}
