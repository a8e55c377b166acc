package io.ordo.junit;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/**
 * A running {@code ordo dev}: one node on free loopback ports, with its data in a temporary
 * directory. Closing it, or the end of the JVM, stops the node and deletes the data.
 *
 * <p>With {@link #connect}, it stands for a server that was started elsewhere.
 */
public final class OrdoServer implements AutoCloseable {
  private static final Duration WAIT_MAX = Duration.ofMinutes(3);
  private static final String FREE_PORT = "127.0.0.1:0";
  private static final int LOG_CHARS_MAX = 4096;

  private static OrdoServer shared;

  /** Null if this object has started the server. */
  private final RunningServer external;

  private final Path program;
  private final Path directory;
  private final Thread exitHook = new Thread(this::close, "ordo-dev-exit");
  private final Socket reservation = new Socket();
  private volatile Process process;
  private volatile String announcement = "";
  private volatile boolean closed;

  private OrdoServer(Path program, RunningServer external) {
    this.program = program;
    this.external = external;
    try {
      directory = Files.createTempDirectory("ordo-junit-");
    } catch (IOException e) {
      throw new UncheckedIOException("cannot create a directory for `ordo dev`", e);
    }
  }

  /** Starts a server with the program of {@link #findProgram}, and waits until it is ready. */
  public static OrdoServer start() {
    return start(findProgram());
  }

  /** Starts a server with the given {@code ordo} program, and waits until it is ready. */
  public static OrdoServer start(Path program) {
    OrdoServer server = new OrdoServer(Programs.executable("program", program.toString()), null);
    Runtime.getRuntime().addShutdownHook(server.exitHook);
    try {
      server.launch(server.reserveAddress());
    } catch (RuntimeException e) {
      server.close();
      throw e;
    }
    return server;
  }

  /**
   * Uses a server without TLS or roles that is already running, at {@code host:port} or several of
   * those separated by commas. Closing deletes only what {@link #createInterface} has created.
   * Methods that need the server's process, directory or other ports throw.
   */
  public static OrdoServer connect(String address) {
    OrdoServer server = new OrdoServer(null, new RunningServer(address));
    Runtime.getRuntime().addShutdownHook(server.exitHook);
    return server;
  }

  /** Connects to the server that the user has named, or else starts one. */
  static OrdoServer open() {
    String address = System.getProperty("ordo.test.server", System.getenv("ORDO_TEST_SERVER"));
    return address == null || address.isBlank() ? start() : connect(address.strip());
  }

  /** Returns the server that all tests of this JVM share, and starts it on first use. */
  public static synchronized OrdoServer shared() {
    if (shared == null || shared.closed) {
      shared = open();
    }
    return shared;
  }

  /**
   * Returns the {@code ordo} program named by the system property {@code ordo.program}, or else by
   * the variable {@code ORDO_PROGRAM} or {@code ORDO_TEST_PROGRAM}, or else the one on the PATH.
   *
   * @throws IllegalStateException if there is none
   */
  public static Path findProgram() {
    return Programs.find(System.getProperty(Programs.PROPERTY), System.getenv());
  }

  /** Returns the address for clients, as {@code host:port}. */
  public String address() {
    return external == null ? announced("cluster") : external.address;
  }

  /** Returns the address for health checks and metrics, as {@code host:port}. */
  public String httpAddress() {
    return announced("http");
  }

  /** Returns the URL of the console and the HTTP API. */
  public URI consoleUrl() {
    return URI.create(announced("url"));
  }

  /** Returns the {@code --dir} of {@code ordo dev}. */
  public Path dataDirectory() {
    requireOwn();
    return directory.resolve("data");
  }

  /** Returns the {@code ordo} program that this server runs. */
  public Path program() {
    return external == null ? program : findProgram();
  }

  /**
   * Creates an interface, which is deleted when this object is closed.
   *
   * @throws IllegalStateException if the name is taken or invalid
   */
  public void createInterface(String name, String... stages) {
    requireOpen();
    if (external != null) {
      external.createInterface(name, stages);
      return;
    }
    Stream<String> options = Stream.of(stages).map(stage -> "--stage=" + stage);
    run(Stream.concat(Stream.of("interface", "create", name), options).toArray(String[]::new));
  }

  /**
   * Runs an {@code ordo} command against this server, such as {@code run("interface", "create",
   * "orders")}, and returns its standard output.
   *
   * @throws IllegalStateException if the command fails, or does not end within three minutes
   */
  public String run(String... arguments) {
    requireOpen();
    List<String> all = new ArrayList<>(List.of("--cluster", address()));
    all.addAll(List.of(arguments));
    String shown = "`ordo " + String.join(" ", arguments) + "`";
    try {
      Path out = Files.createTempFile(directory, "command", ".out");
      Path err = Files.createTempFile(directory, "command", ".err");
      Process command = spawn(all, out, err);
      try {
        if (!waitFor(command, WAIT_MAX)) {
          throw failure(shown + " did not end within " + WAIT_MAX.toSeconds() + " s", err);
        }
        if (command.exitValue() != 0) {
          throw failure(shown + " exited with status " + command.exitValue(), err);
        }
        return read(out);
      } finally {
        stop(command);
        Files.deleteIfExists(out);
        Files.deleteIfExists(err);
      }
    } catch (IOException e) {
      throw new UncheckedIOException("cannot run " + shown, e);
    }
  }

  /** Kills the node, as a crash would. {@link #restart} starts it again. */
  public void kill() {
    requireOwn();
    stopProcess();
  }

  private void stopProcess() {
    Process running = process;
    if (running != null) {
      stop(running);
    }
  }

  /** Kills the node if it is running, and starts it with the same data and {@link #address}. */
  public synchronized void restart() {
    requireOpen();
    kill();
    launch(address());
  }

  /** Stops the node and deletes its data. Closing it again has no effect. */
  @Override
  public void close() {
    closed = true;
    stopProcess();
    synchronized (this) {
      stopProcess();
      releaseAddress();
      deleteDirectory();
      if (external != null) {
        external.close();
      }
    }
    try {
      Runtime.getRuntime().removeShutdownHook(exitHook);
    } catch (IllegalStateException ignored) {
      // The JVM is already exiting.
    }
  }

  /**
   * Keeps the system from giving the port away between a kill and a restart. Only Linux lets the
   * node listen on a port to which another socket is bound.
   */
  private String reserveAddress() {
    if (!"Linux".equals(System.getProperty("os.name"))) {
      return FREE_PORT;
    }
    try {
      reservation.setReuseAddress(true);
      InetAddress loopback = InetAddress.getByAddress(new byte[] {127, 0, 0, 1});
      reservation.bind(new InetSocketAddress(loopback, 0));
      return loopback.getHostAddress() + ":" + reservation.getLocalPort();
    } catch (IOException e) {
      throw new UncheckedIOException("cannot reserve a port for `ordo dev`", e);
    }
  }

  private void releaseAddress() {
    try {
      reservation.close();
    } catch (IOException ignored) {
      // The port is free when the JVM ends.
    }
  }

  private void launch(String listen) {
    Path out = directory.resolve("dev.out");
    Path log = directory.resolve("dev.log");
    List<String> arguments = new ArrayList<>(List.of("dev", "-o", "json", "--listen", listen));
    arguments.addAll(List.of("--http", FREE_PORT, "--web", FREE_PORT));
    arguments.addAll(List.of("--dir", dataDirectory().toString()));
    try {
      process = spawn(arguments, out, log);
      long begin = System.nanoTime();
      while (!read(out).stripTrailing().endsWith("}")) {
        if (waitFor(process, Duration.ofMillis(10))) {
          throw failure("`ordo dev` exited with status " + process.exitValue(), log);
        }
        if (System.nanoTime() - begin > WAIT_MAX.toNanos()) {
          throw failure("`ordo dev` was not ready within " + WAIT_MAX.toSeconds() + " s", log);
        }
      }
      announcement = read(out);
    } catch (IOException e) {
      throw new UncheckedIOException("cannot start " + program, e);
    }
  }

  private Process spawn(List<String> arguments, Path out, Path err) throws IOException {
    List<String> command = new ArrayList<>(List.of(program().toString()));
    command.addAll(arguments);
    ProcessBuilder builder = new ProcessBuilder(command);
    // The developer's addresses and credentials are meant for another cluster.
    builder.environment().keySet().removeIf(n -> n.startsWith("ORDO_") && !n.equals("ORDO_LOG"));
    Process started = builder.redirectOutput(out.toFile()).redirectError(err.toFile()).start();
    started.getOutputStream().close();
    return started;
  }

  // Addresses need no JSON escapes, and a JSON library would end up on the user's class path.
  private String announced(String field) {
    requireOwn();
    Matcher value = Pattern.compile("\"" + field + "\":\\s*\"([^\"]+)\"").matcher(announcement);
    if (!value.find()) {
      throw new IllegalStateException("`ordo dev` did not print the field " + field);
    }
    return value.group(1);
  }

  private void requireOwn() {
    if (external != null) {
      throw new IllegalStateException(
          "this needs a server that the test has started, not the running one at "
              + external.address
              + " (ORDO_TEST_SERVER)");
    }
  }

  private void requireOpen() {
    if (closed) {
      throw new IllegalStateException("the server is closed");
    }
  }

  private void deleteDirectory() {
    if (!Files.exists(directory)) {
      return;
    }
    try (Stream<Path> paths = Files.walk(directory)) {
      for (Path path : paths.sorted(Comparator.reverseOrder()).toList()) {
        Files.deleteIfExists(path);
      }
    } catch (IOException e) {
      throw new UncheckedIOException("cannot delete " + directory, e);
    }
  }

  private static void stop(Process process) {
    process.destroyForcibly().onExit().join();
  }

  private static boolean waitFor(Process process, Duration limit) {
    try {
      return process.waitFor(limit.toMillis(), TimeUnit.MILLISECONDS);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      throw new IllegalStateException("interrupted while waiting for `ordo`", e);
    }
  }

  private static IllegalStateException failure(String what, Path log) throws IOException {
    String text = read(log).strip();
    return new IllegalStateException(
        what + ": " + text.substring(Math.max(0, text.length() - LOG_CHARS_MAX)));
  }

  private static String read(Path file) throws IOException {
    return new String(Files.readAllBytes(file), UTF_8);
  }
}
