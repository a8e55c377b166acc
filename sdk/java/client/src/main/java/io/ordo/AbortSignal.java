package io.ordo;

import static java.util.Objects.requireNonNull;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;

/** Tells work in progress to stop, by interrupting its thread and running its callbacks. */
final class AbortSignal {
  static final String EXITED = "the handler called System.exit()";
  static final long EXIT_CHECK_EVERY = TimeUnit.MILLISECONDS.toNanos(250);

  private final Executor executor;
  private volatile boolean aborted;
  private boolean finished;
  private Thread thread;
  private Runnable onExit;
  private List<Runnable> callbacks;
  private int callbacksRunning;
  private Runnable afterCallbacks;

  AbortSignal(Executor executor) {
    this.executor = executor;
  }

  boolean isAborted() {
    return aborted;
  }

  /** Makes an abort interrupt the current thread. Returns false if it has happened already. */
  synchronized boolean enter() {
    thread = aborted ? null : Thread.currentThread();
    return !aborted;
  }

  /** Sets what {@link #checkExit} runs in place of the rest of the work. */
  synchronized void onExit(Runnable onExit) {
    this.onExit = onExit;
  }

  /**
   * Finishes work whose thread is in {@link System#exit}. That call never returns, and waits for
   * the shutdown hook that waits for the work.
   *
   * <p>The work then counts as a failed attempt. Without such a hook, the exit counts as a crash.
   */
  void checkExit() {
    Runnable rest;
    synchronized (this) {
      if (onExit == null || thread == null || finished || !isExiting(thread)) {
        return;
      }
      rest = onExit;
      onExit = null;
    }
    rest.run();
  }

  private static boolean isExiting(Thread thread) {
    return Arrays.stream(thread.getStackTrace())
        .anyMatch(it ->
            it.getClassName().equals("java.lang.Shutdown") && it.getMethodName().equals("exit"));
  }

  /** Undoes {@link #enter}. */
  synchronized void leave() {
    thread = null;
    Thread.interrupted();
  }

  /** Makes a later abort do nothing. Returns false if it has happened already. */
  synchronized boolean finish() {
    finished = true;
    callbacks = null;
    return !aborted;
  }

  synchronized void onAbort(Runnable callback) {
    requireNonNull(callback, "callback");
    if (aborted) {
      start(callback);
    } else if (!finished) {
      if (callbacks == null) {
        callbacks = new ArrayList<>();
      }
      callbacks.add(callback);
    }
  }

  /** Returns false if the work has finished or was aborted before. */
  synchronized boolean abort() {
    if (aborted || finished) {
      return false;
    }
    aborted = true;
    if (callbacks != null) {
      callbacks.forEach(this::start);
      callbacks = null;
    }
    if (thread != null) {
      thread.interrupt();
    }
    return true;
  }

  /**
   * Returns true if callbacks are running, and then runs {@code then}, which must not block, after
   * the last one.
   */
  synchronized boolean hasRunningCallbacks(Runnable then) {
    afterCallbacks = callbacksRunning > 0 ? then : null;
    return callbacksRunning > 0;
  }

  private void start(Runnable callback) {
    callbacksRunning++;
    executor.execute(() -> {
      try {
        callback.run();
      } finally {
        callbackEnded();
      }
    });
  }

  private synchronized void callbackEnded() {
    if (--callbacksRunning == 0 && afterCallbacks != null) {
      afterCallbacks.run();
    }
  }
}
