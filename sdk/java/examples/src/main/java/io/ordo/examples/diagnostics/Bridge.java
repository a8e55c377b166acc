package io.ordo.examples.diagnostics;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MINUTES;

import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.lang.ProcessBuilder.Redirect;
import java.nio.file.Files;
import java.nio.file.Path;

/** The JMS bridge as a process of its own. */
public final class Bridge implements AutoCloseable {
  private final Path configuration;
  private final Redirect log;
  private Process process;
  private boolean closed;

  /** Writes the resource bridge.toml into a directory, as the configuration. */
  public Bridge(Path directory, String cluster, String broker) throws IOException {
    try (InputStream template = Bridge.class.getResourceAsStream("/bridge.toml")) {
      String text = new String(template.readAllBytes(), UTF_8);
      configuration =
          Files.writeString(
              directory.resolve("bridge.toml"),
              text.replace("@CLUSTER@", cluster).replace("@BROKER@", broker));
    }
    log = Redirect.INHERIT;
  }

  /** Uses a configuration file, and appends the bridge's log to another file. */
  public Bridge(Path configuration, Path log) {
    this.configuration = configuration;
    this.log = Redirect.appendTo(log.toFile());
  }

  /** Initializes the bridge, and then starts it. */
  public void start() throws IOException, InterruptedException {
    init();
    run();
  }

  /** Creates the routes' locks and the laboratory's first position. */
  public void init() throws IOException, InterruptedException {
    Process init = launch("init");
    if (!init.waitFor(2, MINUTES) || init.exitValue() != 0) {
      throw new IllegalStateException("the bridge's `init` failed");
    }
  }

  /** Starts the bridge after its {@link #init}. */
  public void run() throws IOException {
    launch("run");
  }

  /** Kills the bridge, as a crash would, and starts it again. */
  public synchronized void killAndRestart() throws IOException, InterruptedException {
    process.destroyForcibly().waitFor();
    launch("run");
  }

  @Override
  public synchronized void close() throws InterruptedException {
    closed = true;
    if (process != null) {
      process.destroy();
      if (!process.waitFor(1, MINUTES)) {
        process.destroyForcibly().waitFor();
      }
    }
  }

  private synchronized Process launch(String command) throws IOException {
    if (closed) {
      throw new IllegalStateException("the example was stopped");
    }
    // This program's class path has the provider's jars.
    String classPath =
        System.getProperty("bridge.jar")
            + File.pathSeparator
            + System.getProperty("java.class.path");
    process =
        new ProcessBuilder(
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-XX:TieredStopAtLevel=1",
                "-XX:+UseSerialGC",
                "--enable-native-access=ALL-UNNAMED",
                "--sun-misc-unsafe-memory-access=allow",
                "-cp",
                classPath,
                "io.ordo.bridge.Main",
                command,
                "--config",
                configuration.toString())
            .redirectOutput(Redirect.DISCARD)
            .redirectError(log)
            .start();
    return process;
  }
}
