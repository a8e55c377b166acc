package io.ordo;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.locks.ReentrantLock;

/**
 * The handover between a producer's callers and its loop. It bounds the messages without a result,
 * and knows when they all have one.
 */
final class SendCapacity {
  /** The messages queued between two flushes. */
  static final class Period {
    private int incomplete;
  }

  private final long bytesMax;
  private final Deque<Period> periods = new ArrayDeque<>(List.of(new Period()));

  /** Held while waiting for capacity, so that small messages cannot starve a large one. */
  private final ReentrantLock turn = new ReentrantLock();

  private List<SendQueues.Entry> arrived = new ArrayList<>();
  private long bytes;
  private boolean closed;

  SendCapacity(int bytesMax) {
    this.bytesMax = bytesMax;
  }

  /** Waits for capacity. A message above the limit is admitted alone. */
  void add(SendQueues.Entry entry) throws InterruptedException {
    turn.lockInterruptibly();
    try {
      synchronized (this) {
        while (!closed && bytes > 0 && bytes + entry.cost > bytesMax) {
          wait();
        }
        if (closed) {
          throw new IllegalStateException("the producer is closed");
        }
        bytes += entry.cost;
        entry.period = periods.getLast();
        entry.period.incomplete++;
        arrived.add(entry);
      }
    } finally {
      turn.unlock();
    }
  }

  synchronized List<SendQueues.Entry> takeArrived() {
    if (arrived.isEmpty()) {
      return List.of();
    }
    List<SendQueues.Entry> taken = arrived;
    arrived = new ArrayList<>();
    return taken;
  }

  /**
   * Frees the space of messages that have a result. This precedes their callbacks, which may send.
   */
  synchronized void free(List<SendQueues.Entry> entries) {
    entries.forEach(entry -> bytes -= entry.cost);
    notifyAll();
  }

  /** Records that the futures of these messages are complete. */
  synchronized void completed(List<SendQueues.Entry> entries) {
    entries.forEach(entry -> entry.period.incomplete--);
    while (periods.size() > 1 && periods.getFirst().incomplete == 0) {
      periods.removeFirst();
      notifyAll();
    }
  }

  synchronized void flush() throws InterruptedException {
    Period last = periods.getLast();
    periods.addLast(new Period());
    completed(List.of());
    while (periods.contains(last)) {
      wait();
    }
  }

  /** Returns false if it was closed before. */
  synchronized boolean close() {
    boolean first = !closed;
    closed = true;
    notifyAll();
    return first;
  }
}
