package io.ordo.spring;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.ordo.Health;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.context.SmartLifecycle;

/**
 * Starts and stops all {@link OrdoWorker} and {@link OrdoConsumer} methods. They start when every
 * singleton is ready, and are drained before any is destroyed. With {@code
 * ordo.auto-startup=false}, inject this bean and call {@link #start} yourself.
 */
public final class OrdoHandlers implements SmartInitializingSingleton, SmartLifecycle {
  private static final Log log = LogFactory.getLog(OrdoHandlers.class);

  private final EndpointScanner scanner;
  private final OrdoProperties properties;
  private volatile Map<String, Endpoint> byMethod = Map.of();
  private volatile List<Endpoint> endpoints = List.of();
  private volatile ScheduledExecutorService supervisor;

  OrdoHandlers(EndpointScanner scanner, OrdoProperties properties) {
    this.scanner = scanner;
    this.properties = properties;
  }

  @Override
  public void afterSingletonsInstantiated() {
    byMethod = scanner.scan();
    endpoints = byMethod.values().stream().distinct().toList();
  }

  @Override
  @SuppressWarnings("FutureReturnValueIgnored") // The task logs its own failures.
  public synchronized void start() {
    if (isRunning()) {
      return;
    }
    for (Endpoint endpoint : endpoints) {
      try {
        endpoint.start();
      } catch (RuntimeException e) {
        stopEndpoints();
        throw new IllegalStateException(
            "cannot start " + endpoint.name() + ": " + e.getMessage(), e);
      }
    }
    supervisor = Executors.newSingleThreadScheduledExecutor(task -> thread(task, "supervisor"));
    // The thread also keeps the JVM alive while every worker has failed and awaits its restart.
    if (!endpoints.isEmpty()) {
      long interval = properties.restartInterval().toMillis();
      supervisor.scheduleWithFixedDelay(this::restartFailed, interval, interval, MILLISECONDS);
    }
  }

  /** Stops taking messages, and waits for the running handlers up to their configured limits. */
  @Override
  public synchronized void stop() {
    if (isRunning()) {
      stopEndpoints();
      supervisor.shutdown();
      supervisor = null;
    }
  }

  @Override
  public boolean isRunning() {
    return supervisor != null;
  }

  @Override
  public boolean isAutoStartup() {
    return properties.autoStartup();
  }

  /** Returns the state of each method's worker or consumer, by {@code bean.method}. */
  public Map<String, Health> health() {
    Map<String, Health> health = new LinkedHashMap<>();
    byMethod.forEach((method, endpoint) -> health.put(method, endpoint.health()));
    return health;
  }

  private synchronized void restartFailed() {
    if (!isRunning()) {
      return;
    }
    for (Endpoint endpoint : endpoints) {
      try {
        endpoint.restartFailed();
      } catch (RuntimeException e) {
        log.error("cannot restart " + endpoint.name(), e);
      }
    }
  }

  // In parallel, so that the time limits do not add up.
  private void stopEndpoints() {
    List<CompletableFuture<Void>> stopping = new ArrayList<>();
    for (Endpoint endpoint : endpoints) {
      stopping.add(
          CompletableFuture.runAsync(() -> stop(endpoint), task -> thread(task, "stop").start()));
    }
    stopping.forEach(CompletableFuture::join);
  }

  private static void stop(Endpoint endpoint) {
    try {
      endpoint.stop();
    } catch (RuntimeException e) {
      log.warn(endpoint.name() + " did not stop cleanly: " + e.getMessage());
    }
  }

  private static Thread thread(Runnable task, String name) {
    Thread thread = new Thread(task, "ordo-spring-" + name);
    thread.setDaemon(false);
    return thread;
  }
}
