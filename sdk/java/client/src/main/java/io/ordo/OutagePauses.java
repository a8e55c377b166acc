package io.ordo;

import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Shortens a consumer's pauses where the leader's circuit breaker spaces the tries, so that they do
 * not delay the recovery from an outage.
 *
 * <p>Each message that passes makes the leader wake others. While some pass, the pause therefore
 * still grows: in full for a message that fails alone, and otherwise to the time between two
 * probes.
 */
final class OutagePauses {
  private static final Duration PROBE_EVERY = Duration.ofSeconds(15);

  private static final class Outage {
    final Set<Subscription> subscriptions = new HashSet<>();
    boolean othersPass;
  }

  private final Map<List<String>, Outage> outages = new ConcurrentHashMap<>();

  /** Returns the pause in place of the usual one. */
  synchronized Duration failed(Subscription subscription, Duration least, Duration usual) {
    Outage outage = outages.computeIfAbsent(subscription.to.dependency(), key -> new Outage());
    outage.subscriptions.add(subscription);
    if (!outage.othersPass) {
      return least;
    }
    Duration longest = least.compareTo(PROBE_EVERY) > 0 ? least : PROBE_EVERY;
    return outage.subscriptions.size() == 1 || usual.compareTo(longest) < 0 ? usual : longest;
  }

  /** Notes that a subscription does not wait, because its message has passed or it has ended. */
  void forget(Subscription subscription, boolean passed) {
    if (outages.isEmpty()) {
      return;
    }
    synchronized (this) {
      outages.computeIfPresent(
          subscription.to.dependency(),
          (key, outage) -> {
            outage.othersPass |= passed;
            outage.subscriptions.remove(subscription);
            return outage.subscriptions.isEmpty() ? null : outage;
          });
    }
  }
}
