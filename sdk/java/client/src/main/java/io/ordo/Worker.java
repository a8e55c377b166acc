package io.ordo;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/**
 * Processes stages, for all interfaces that have them. It extends leases while handlers run, and
 * follows leader changes.
 *
 * <pre>{@code
 * ordo.worker()
 *     .stage("validate", a -> a.payloadSize() == 0 ? Outcome.reject("empty") : Outcome.complete())
 *     .start()
 *     .run();
 * }</pre>
 *
 * <p>A stage can run more than once for a message; see {@link Assignment#idempotencyKey}. A
 * {@linkplain io.ordo.admin.StageConfig#chained() chained} stage runs right after the one before it
 * if this worker has both.
 */
public final class Worker implements AutoCloseable {
  private final WorkerLoop loop;
  private final CompletableFuture<Void> ended;

  private Worker(Builder settings) {
    loop = new WorkerLoop(settings.client.cluster(), settings);
    ended = loop.ended.copy();
  }

  /** Returns the state of the connection. */
  public Health health() {
    return loop.health();
  }

  /**
   * Returns a future that completes when the worker has closed, or fails with the {@link
   * OrdoException} that ended it.
   */
  public CompletableFuture<Void> whenEnded() {
    return ended;
  }

  /**
   * Waits until the worker has closed.
   *
   * @throws OrdoException if it failed, for example because its token was revoked
   */
  public void await() throws InterruptedException {
    Waiting.get(loop.ended);
  }

  /**
   * Like {@link #await}, but drains the worker when the JVM shuts down or the thread is
   * interrupted.
   */
  public void run() {
    Waiting.run(loop.ended, this::close);
  }

  /**
   * Drains the worker: it takes no more work, and finishes and reports what it has, including
   * chained stages. Called by a handler, it does not wait.
   *
   * @throws OrdoException if reports were left without a result; their stages will run again
   */
  @Override
  public void close() {
    boolean first = loop.drain();
    if (loop.handlers.ownsCurrentThread()) {
      return;
    }
    if (first) {
      loop.join();
    } else {
      loop.joinQuietly();
    }
  }

  /** Closes at once and interrupts the handlers. Their assignments count as lost. */
  public void abort() {
    loop.post(() -> loop.stop(null));
    loop.joinQuietly();
  }

  /** Settings of a worker. */
  public static final class Builder {
    private final OrdoClient client;
    final Map<String, AsyncStageHandler> stages = new LinkedHashMap<>();
    String name = "worker";
    String interfacePrefix = "";
    int concurrency = 64;
    long extendMax = TimeUnit.MINUTES.toNanos(10);
    long drainTimeout = TimeUnit.SECONDS.toNanos(30);
    boolean sendExceptionText;

    Builder(OrdoClient client) {
      this.client = client;
    }

    /** Adds a stage with a handler that may block. */
    public Builder stage(String name, StageHandler handler) {
      requireNonNull(handler, "handler");
      return stageAsync(
          name, assignment -> CompletableFuture.completedFuture(handler.handle(assignment)));
    }

    /** Adds a stage with an asynchronous handler. */
    public Builder stageAsync(String name, AsyncStageHandler handler) {
      if (stages.putIfAbsent(Settings.name("stage", name, 1), requireNonNull(handler, "handler"))
          != null) {
        throw new IllegalArgumentException("stage \"" + name + "\" has a handler already");
      }
      return this;
    }

    /** Sets the name that operators see. Default: {@code worker}. */
    public Builder name(String name) {
      this.name = Settings.name("name", name, 0);
      return this;
    }

    /** Restricts the worker to interfaces whose names start with this prefix. */
    public Builder interfacePrefix(String prefix) {
      interfacePrefix = Settings.name("interfacePrefix", prefix, 0);
      return this;
    }

    /**
     * Sets how many assignments it has at once, over all stages. Threads are started as needed, up
     * to this number. Default: 64.
     */
    public Builder concurrency(int concurrency) {
      this.concurrency = Settings.range("concurrency", concurrency, 1, 100_000);
      return this;
    }

    /**
     * Limits how long a lease is extended. The handler is then interrupted, and that counts as a
     * failed attempt. With zero, only {@link Assignment#extend} extends a lease, and no handler is
     * interrupted. Default: 10 minutes.
     */
    public Builder extendMax(Duration time) {
      extendMax = Settings.nanos("extendMax", time);
      return this;
    }

    /**
     * Limits how long {@link Worker#close} waits. Handlers are then interrupted, and other workers
     * get their messages. Default: 30 s.
     */
    public Builder drainTimeout(Duration time) {
      drainTimeout = Settings.nanos("drainTimeout", time);
      return this;
    }

    /**
     * Reports and logs the text of a handler's exception, which may hold patient data. Default:
     * only its type and any SQLSTATE.
     */
    public Builder sendExceptionText(boolean send) {
      sendExceptionText = send;
      return this;
    }

    /** Starts the worker, which keeps the JVM alive until it is closed. */
    public Worker start() {
      Settings.range("the number of stages", stages.size(), 1, 1024);
      Worker worker = new Worker(this);
      client.start(worker.loop, worker::close);
      return worker;
    }
  }
}
