package io.ordo.bridge.tests.support;

import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.management.ManagementFactory;
import java.net.BindException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;

/** A temporary directory and the processes that run in it. Closing it removes both. */
public final class Workspace implements AutoCloseable {
  /** The bound of every wait. A passing test never reaches it. */
  public static final Duration PATIENCE = Duration.ofSeconds(Long.getLong("patience", 180));

  // A restarted server needs its port again, so ports lie below those that Linux gives to outgoing
  // connections. docs/internals/testing.md lists the ranges of the tests that run beside these.
  private static final int PORT_MIN = 18_000;
  private static final int PORTS = 2_000;
  private static final AtomicInteger nextPort =
      new AtomicInteger((int) (ProcessHandle.current().pid() % 20) * 100);
  private static final AtomicInteger nextJvm = new AtomicInteger(2);

  private final Path directory = Files.createTempDirectory("ordo-bridge-");
  private final List<Child> children = new CopyOnWriteArrayList<>();
  private final AtomicInteger nextChild = new AtomicInteger();

  Workspace() throws IOException {
    Runtime.getRuntime().addShutdownHook(new Thread(this::close));
  }

  static int freePort() throws IOException {
    for (int tried = 0; tried < PORTS; tried++) {
      int port = PORT_MIN + nextPort.getAndIncrement() % PORTS;
      // A probe that listened would block the port for as long as a starting child has a copy.
      try (var probe = new Socket()) {
        probe.setReuseAddress(true);
        probe.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), port));
        return port;
      } catch (BindException taken) {
        // The next one may be free.
      }
    }
    throw new IOException("no free port on loopback");
  }

  public Path path(String name) {
    return directory.resolve(name);
  }

  /** Creates or replaces a file atomically. */
  public Path write(String name, String text) throws IOException {
    Path draft = Files.writeString(path(name + ".draft"), text);
    return Files.move(draft, path(name), StandardCopyOption.ATOMIC_MOVE);
  }

  /** Starts a process that sees none of the user's Ordo settings. */
  Child start(String name, List<String> command) throws IOException {
    String unique = name + "-" + nextChild.incrementAndGet();
    Path out = path(unique + ".out");
    Path log = path(unique + ".log");
    var builder = new ProcessBuilder(command).directory(directory.toFile());
    builder.environment().keySet().removeIf(key -> key.startsWith("ORDO_"));
    builder.environment().put("XDG_CONFIG_HOME", directory.toString());
    builder.redirectOutput(out.toFile()).redirectError(log.toFile());
    var child = new Child(unique, builder.start(), out, log);
    children.add(child);
    return child;
  }

  /** Starts a JVM with the same compiler and collector options as this one. */
  Child startJava(String name, List<String> classPath, String main, List<String> arguments)
      throws IOException {
    List<String> command = new ArrayList<>();
    command.add(Path.of(System.getProperty("java.home"), "bin", "java").toString());
    ManagementFactory.getRuntimeMXBean().getInputArguments().stream()
        .filter(option -> option.startsWith("-XX:"))
        .forEach(command::add);
    command.addAll(
        List.of(
            "-Xmx1g",
            "-XX:-UsePerfData",
            // As the bridge's manifest does for `java -jar`.
            "--enable-native-access=ALL-UNNAMED",
            "-Djava.io.tmpdir=" + directory,
            "-Dactivemq.idgenerator.hostname=tests",
            "-Dactivemq.idgenerator.localport=" + nextJvm.getAndIncrement(),
            "-cp",
            String.join(File.pathSeparator, classPath),
            main));
    command.addAll(arguments);
    return start(name, command);
  }

  /** Waits for a condition, and fails with the ends of the logs if it does not come true. */
  public void until(String what, Callable<Boolean> condition) throws Exception {
    long deadline = System.nanoTime() + PATIENCE.toNanos();
    for (int pauseMs = 10; !condition.call(); pauseMs = Math.min(2 * pauseMs, 200)) {
      if (System.nanoTime() - deadline > 0) {
        throw new AssertionError("timed out waiting until " + what + logs());
      }
      Thread.sleep(pauseMs);
    }
  }

  /** The last lines of every log. */
  public String logs() throws IOException {
    var text = new StringBuilder();
    for (Child child : children) {
      List<String> lines = child.log().lines().toList();
      if (!lines.isEmpty()) {
        text.append("\n--- ").append(child).append('\n');
        text.append(String.join("\n", lines.subList(Math.max(0, lines.size() - 25), lines.size())));
      }
    }
    return text.toString();
  }

  @Override
  public synchronized void close() {
    children.forEach(Child::kill);
    if (!Files.exists(directory)) {
      return;
    }
    try (Stream<Path> paths = Files.walk(directory)) {
      for (Path path : paths.sorted(Comparator.reverseOrder()).toList()) {
        Files.delete(path);
      }
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }
}
