package io.ordo;

import java.lang.System.Logger.Level;
import java.util.ArrayDeque;
import java.util.Collection;
import java.util.Deque;
import java.util.Queue;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

/**
 * Runs tasks in order of submission on at most {@code threadsMax} threads.
 *
 * <p>A {@code ThreadPoolExecutor} starts or wakes a thread for every task, which costs more than a
 * short handler. Here at most one thread is being woken at a time, and it wakes the next one only
 * if tasks still wait. So short tasks share a few threads, and tasks that block each get their own.
 */
final class Pool implements Executor {
  private static final long IDLE_MAX = TimeUnit.SECONDS.toNanos(30);

  private final String name;
  private final int threadsMax;
  private final ClassLoader loader = Thread.currentThread().getContextClassLoader();
  private final Queue<Runnable> tasks = new ArrayDeque<>();
  private final Deque<Runner> idle = new ArrayDeque<>();
  private int threads;
  private int started;
  private boolean waking;
  private boolean shutdown;

  Pool(String name, int threadsMax) {
    this.name = name;
    this.threadsMax = threadsMax;
  }

  @Override
  public synchronized void execute(Runnable task) {
    tasks.add(task);
    wakeOne();
  }

  synchronized void executeAll(Collection<? extends Runnable> more) {
    tasks.addAll(more);
    wakeOne();
  }

  /** Lets threads end as soon as they are idle. Tasks still run. */
  synchronized void shutdown() {
    shutdown = true;
    idle.forEach(LockSupport::unpark);
  }

  boolean ownsCurrentThread() {
    return Thread.currentThread() instanceof Runner runner && runner.pool() == this;
  }

  private void wakeOne() {
    if (waking || tasks.isEmpty()) {
      return;
    }
    Runner runner = idle.pollFirst();
    if (runner != null) {
      runner.woken = true;
      LockSupport.unpark(runner);
      waking = true;
    } else if (threads < threadsMax) {
      try {
        new Runner(name + "-" + ++started).start();
      } catch (OutOfMemoryError e) {
        if (threads == 0) {
          throw e;
        }
        // The system allows no more threads, so the existing ones take the task.
        return;
      }
      threads++;
      waking = true;
    }
  }

  private final class Runner extends Thread {
    /** Guarded by the pool. */
    private boolean woken = true;

    Runner(String name) {
      super(null, null, name, 0, false);
      setDaemon(true);
      setContextClassLoader(loader);
    }

    Pool pool() {
      return Pool.this;
    }

    @Override
    public void run() {
      for (Runnable task = take(); task != null; task = take()) {
        try {
          task.run();
        } catch (Throwable e) {
          Log.LOGGER.log(Level.WARNING, "a callback threw " + Log.withoutText(e));
        }
      }
    }

    /** Returns null when this thread should end. */
    private Runnable take() {
      long idleSince = 0;
      boolean listed = false;
      while (true) {
        // An interrupt that a task left behind must not reach the next one.
        Thread.interrupted();
        synchronized (Pool.this) {
          if (woken) {
            woken = false;
            waking = false;
            listed = false;
          }
          if (!listed) {
            Runnable task = tasks.poll();
            if (task != null) {
              wakeOne();
              return task;
            }
            idle.addFirst(this);
            listed = true;
            idleSince = System.nanoTime();
          }
          if (shutdown || System.nanoTime() - idleSince >= IDLE_MAX) {
            idle.removeLastOccurrence(this);
            threads--;
            wakeOne();
            return null;
          }
        }
        LockSupport.parkNanos(this, IDLE_MAX);
      }
    }
  }
}
