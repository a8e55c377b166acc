package io.ordo.bridge;

import jakarta.jms.Connection;
import jakarta.jms.InvalidClientIDException;
import jakarta.jms.JMSException;
import java.io.IOException;
import java.lang.ProcessBuilder.Redirect;
import java.lang.management.ManagementFactory;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.TimeUnit;

/** Tries a client id from a second JVM, since some providers refuse one only within a JVM. */
final class ClientIdProbe {
  private static final int ACCEPTED = 10;
  private static final int REFUSED = 11;
  private static final long WAIT_SECONDS = 120;

  private final Broker broker;
  private final Path config;
  private Boolean refused;

  ClientIdProbe(Broker broker, Path config) {
    this.broker = broker;
    this.config = config;
  }

  /** Whether the broker refuses a client id that another process has. It is tried only once. */
  synchronized boolean isRefused() throws JMSException, InterruptedException, RouteException {
    if (refused == null) {
      String clientId = "ordo-check-" + UUID.randomUUID().toString().substring(0, 8);
      Connection connection = broker.connect(clientId);
      try {
        connection.start();
        refused = isRefusedElsewhere(clientId);
      } catch (IOException e) {
        throw new RouteException("cannot start a second process to try a client id: " + e);
      } finally {
        broker.close(connection);
      }
    }
    return refused;
  }

  private boolean isRefusedElsewhere(String clientId)
      throws IOException, InterruptedException, RouteException {
    List<String> command = new ArrayList<>();
    command.add(Path.of(System.getProperty("java.home"), "bin", "java").toString());
    // A provider may need system properties, for example for TLS. A JMX port cannot be shared.
    ManagementFactory.getRuntimeMXBean().getInputArguments().stream()
        .filter(option -> option.matches("-D(?!com\\.sun\\.management).*|--(add|sun-misc)-.*"))
        .forEach(command::add);
    // The jar's manifest grants this only with -jar.
    command.add("--enable-native-access=ALL-UNNAMED");
    command.addAll(List.of("-cp", System.getProperty("java.class.path")));
    command.addAll(List.of(ClientIdProbe.class.getName(), config.toString(), clientId));
    Process process =
        new ProcessBuilder(command)
            .redirectOutput(Redirect.DISCARD)
            .redirectError(Redirect.INHERIT)
            .start();
    try {
      int status = process.waitFor(WAIT_SECONDS, TimeUnit.SECONDS) ? process.exitValue() : -1;
      if (status != ACCEPTED && status != REFUSED) {
        throw new RouteException("a second process could not try the client id " + clientId);
      }
      return status == REFUSED;
    } finally {
      process.destroyForcibly();
    }
  }

  /** Takes the configuration file and the client id. */
  public static void main(String[] arguments) {
    Config config = ConfigReader.read(Path.of(arguments[0]));
    Broker broker = new Broker(config.broker(), config.classPath());
    Thread.currentThread().setContextClassLoader(broker.loader());
    int status = ACCEPTED;
    try {
      Connection connection = broker.connect(arguments[1]);
      connection.start();
      broker.close(connection);
    } catch (InvalidClientIDException e) {
      status = REFUSED;
    } catch (JMSException | RouteException | RuntimeException e) {
      System.err.println("error: " + broker.describe(e));
      status = 1;
    }
    System.exit(status);
  }
}
