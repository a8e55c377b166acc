package io.ordo.examples.migration;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.net.BindException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Deque;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import org.springframework.util.FileSystemUtils;

/** Owns the files, threads and servers of a run, and removes them in reverse order. */
public final class Scope implements AutoCloseable {
  /** The bound of every wait. */
  static final Duration WAIT_MAX = Duration.ofMinutes(3);

  // A restarted server needs its port again, so ports lie below those that Linux gives to outgoing
  // connections.
  private static final int PORT_MIN = 32_000;
  private static final int PORTS = 768;
  private static final int LOG_LINES_SHOWN = 15;

  private final Path directory = Files.createTempDirectory("ordo-migration-");
  private final Deque<AutoCloseable> started = new ConcurrentLinkedDeque<>();
  private final Set<Path> logs = new ConcurrentSkipListSet<>();
  private final AtomicReference<RuntimeException> failure = new AtomicReference<>();
  private int nextPort = ThreadLocalRandom.current().nextInt(PORTS);
  private volatile boolean closed;

  public Scope() throws IOException {
    started.push(() -> FileSystemUtils.deleteRecursively(directory));
  }

  /** Prints a failure, after the end of each server's log. */
  public void report(Exception e) {
    if (closed) {
      return;
    }
    for (Path log : logs) {
      try {
        List<String> lines = new String(Files.readAllBytes(log), UTF_8).lines().toList();
        lines
            .subList(Math.max(0, lines.size() - LOG_LINES_SHOWN), lines.size())
            .forEach(line -> System.err.println(log.getFileName() + ": " + line));
      } catch (IOException unreadable) {
        System.err.println("Cannot read a log: " + unreadable);
      }
    }
    System.err.println("The example failed: " + e);
  }

  @Override
  public synchronized void close() {
    closed = true;
    while (!started.isEmpty()) {
      try {
        started.pop().close();
      } catch (Exception e) {
        System.err.println("Cleaning up failed: " + e);
      }
    }
  }

  /** Starts something that is closed with this scope. */
  synchronized <T extends AutoCloseable> T open(Callable<T> start) throws Exception {
    if (closed) {
      throw new IllegalStateException("the example was stopped");
    }
    T part = start.call();
    started.push(part);
    return part;
  }

  /** Starts a process that is killed with this scope. */
  synchronized Process start(ProcessBuilder builder) throws IOException {
    if (closed) {
      throw new IllegalStateException("the example was stopped");
    }
    Process process = builder.start();
    started.push(() -> process.destroyForcibly().waitFor());
    return process;
  }

  /**
   * Repeats a step in a thread until the result or this scope is closed. The step returns whether
   * it found work, and otherwise there is a pause. Its failure ends the next {@link #await}.
   */
  AutoCloseable repeat(String name, long pauseMs, Callable<Boolean> step) throws Exception {
    AtomicBoolean running = new AtomicBoolean(true);
    Runnable loop =
        () -> {
          try {
            while (running.get()) {
              if (!step.call()) {
                Thread.sleep(pauseMs);
              }
            }
          } catch (Exception e) {
            failure.compareAndSet(null, new IllegalStateException(name + " failed: " + e, e));
          }
        };
    return open(() -> {
      Thread thread = new Thread(loop, name);
      thread.start();
      return () -> {
        running.set(false);
        thread.join(WAIT_MAX.toMillis());
      };
    });
  }

  /** Waits for a condition, and fails if it does not come true or a thread has failed. */
  void await(String what, Callable<Boolean> condition) throws Exception {
    long deadline = System.nanoTime() + WAIT_MAX.toNanos();
    while (failure.get() == null && !condition.call()) {
      if (closed || System.nanoTime() - deadline > 0) {
        throw new IllegalStateException("gave up waiting until " + what);
      }
      Thread.sleep(100);
    }
    if (failure.get() != null) {
      throw failure.get();
    }
  }

  Path directory() {
    return directory;
  }

  /** Returns the file for a server's log. */
  Path log(String server) {
    Path log = directory.resolve(server + ".log");
    logs.add(log);
    return log;
  }

  int freePort() throws IOException {
    for (int tried = 0; tried < PORTS; tried++) {
      int port = PORT_MIN + nextPort++ % PORTS;
      // A probe that listened would block the port for as long as a starting child has a copy.
      try (var probe = new Socket()) {
        probe.setReuseAddress(true);
        probe.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), port));
        return port;
      } catch (BindException taken) {
        // The next one may be free.
      }
    }
    throw new IOException(
        "no port from " + PORT_MIN + " to " + (PORT_MIN + PORTS - 1) + " is free");
  }
}
