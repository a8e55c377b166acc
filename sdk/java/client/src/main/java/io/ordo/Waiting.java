package io.ordo;

import java.lang.System.Logger.Level;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;

/** Blocking on futures, for the public classes. */
final class Waiting {
  private Waiting() {}

  /** Waits for a future that fails only with an {@link OrdoException}. */
  static <T> T get(CompletableFuture<T> future) throws InterruptedException {
    try {
      return future.get();
    } catch (ExecutionException e) {
      throw (OrdoException) e.getCause();
    }
  }

  /**
   * Waits for {@code ended}, and calls {@code close} after that, on an interrupt, or when the JVM
   * shuts down.
   */
  static void run(CompletableFuture<Void> ended, Runnable close) {
    Thread hook = new Thread(close, "ordo-shutdown");
    Runtime.getRuntime().addShutdownHook(hook);
    try {
      get(ended);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    } finally {
      try {
        Runtime.getRuntime().removeShutdownHook(hook);
      } catch (IllegalStateException e) {
        Log.LOGGER.log(Level.DEBUG, "the JVM is shutting down");
      }
      close.run();
    }
  }
}
