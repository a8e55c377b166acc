package io.ordo.bridge.tests.support;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.TimeUnit;

/** A process of a test, with its output in files. */
public final class Child {
  private final String name;
  private final Process process;
  private final Path out;
  private final Path log;

  Child(String name, Process process, Path out, Path log) {
    this.name = name;
    this.process = process;
    this.out = out;
    this.log = log;
  }

  public long pid() {
    return process.pid();
  }

  public String output() throws IOException {
    return new String(Files.readAllBytes(out), UTF_8);
  }

  public String log() throws IOException {
    return new String(Files.readAllBytes(log), UTF_8);
  }

  /** Whether the process has printed a whole line. Fails if it has exited. */
  boolean hasPrinted() throws IOException {
    if (!process.isAlive()) {
      throw new AssertionError(name + " exited with " + process.exitValue() + "\n" + log());
    }
    return output().contains("\n");
  }

  void writeLine(String line) throws IOException {
    process.getOutputStream().write((line + "\n").getBytes(UTF_8));
    process.getOutputStream().flush();
  }

  /** Waits for the exit status. */
  public int status() throws Exception {
    if (!process.waitFor(Workspace.PATIENCE.toSeconds(), TimeUnit.SECONDS)) {
      throw new AssertionError(name + " did not exit\n" + log());
    }
    return process.exitValue();
  }

  /** Waits for exit status 0, and returns the output. */
  public String succeed() throws Exception {
    int status = status();
    assertThat(status).as("exit status of %s\n%s", name, log()).isZero();
    return output();
  }

  /** Sends SIGTERM, and waits for exit status 0. */
  public void stop() throws Exception {
    process.destroy();
    succeed();
  }

  /** Sends SIGKILL, and waits for the end. */
  public void kill() {
    process.destroyForcibly().onExit().join();
  }

  public void freeze() throws Exception {
    signal("STOP");
  }

  public void thaw() throws Exception {
    signal("CONT");
  }

  private void signal(String signal) throws Exception {
    var kill = new ProcessBuilder("sh", "-c", "kill -" + signal + " " + pid());
    assertThat(kill.start().waitFor()).as("SIG%s to %s", signal, name).isZero();
  }

  @Override
  public String toString() {
    return name + " (process " + pid() + ")";
  }
}
