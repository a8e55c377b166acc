package io.ordo.spring;

import io.ordo.Health;
import io.ordo.Worker;
import java.util.concurrent.CompletionException;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/** The worker of one {@link OrdoWorker} method, or of several that share it. */
final class WorkerEndpoint implements Endpoint {
  private static final Log log = LogFactory.getLog(WorkerEndpoint.class);

  private final String name;
  private final Worker.Builder builder;
  private volatile Worker worker;

  WorkerEndpoint(String name, Worker.Builder builder) {
    this.name = name;
    this.builder = builder;
  }

  void add(String stage, WorkerMethod method) {
    method.addTo(builder, stage);
  }

  @Override
  public String name() {
    return name;
  }

  @Override
  @SuppressWarnings("FutureReturnValueIgnored") // The callback handles the only failure.
  public void start() {
    worker = builder.start();
    worker.whenEnded().exceptionally(this::logFailure);
  }

  @Override
  public void restartFailed() {
    if (worker.health().state() == Health.State.FAILED) {
      worker.abort();
      start();
    }
  }

  @Override
  public void stop() {
    try (Worker stopping = worker) {
      worker = null;
    }
  }

  @Override
  public Health health() {
    Worker current = worker;
    return current == null ? STOPPED : current.health();
  }

  private Void logFailure(Throwable failure) {
    Throwable cause = failure instanceof CompletionException ? failure.getCause() : failure;
    log.error(name + " has failed and will be restarted: " + cause.getMessage());
    return null;
  }
}
