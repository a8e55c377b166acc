package io.ordo;

import java.util.HashSet;
import java.util.Set;

/**
 * Numbers a consumer's subscriptions. The numbers are unsigned: after 4,294,967,295 they start
 * again at 1, and skip those that are still in use. It is thread-safe.
 */
final class SubscriptionNumbers {
  private final Set<Integer> inUse = new HashSet<>();

  /** The number that was taken last. Tests set it. */
  int last;

  synchronized int take() {
    do {
      last++;
    } while (last == 0 || !inUse.add(last));
    return last;
  }

  synchronized void release(int number) {
    inUse.remove(number);
  }
}
