package io.ordo.jdbc;

import static java.util.stream.Collectors.groupingBy;

import io.ordo.Consumer;
import io.ordo.Health;
import io.ordo.Position;
import io.ordo.PositionStore;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;

/**
 * Has the cluster check a consumer's positions when the database may have lost commits.
 *
 * <p>A pool hides a failover, but one that loses any commit also loses the last one before it. So
 * each look reads back the commits since the previous look, and the last ones before that. The very
 * last would not do: after commit 1 is lost, commit 2 of another interface may reach the new
 * server.
 */
final class LossWatch {
  /** More than one, because concurrent commits may return in another order than they were made. */
  private static final int COMMITS_KEPT = 64;

  private static final int NAMES_PER_READ = 500;

  private record Commit(PositionTable.Key key, Position position, long number) {}

  private final Consumer consumer;
  private final PositionStore store;
  private final Map<PositionTable.Key, Commit> commits = new ConcurrentHashMap<>();
  private final AtomicLong numbers = new AtomicLong();
  private final AtomicBoolean isInDoubt = new AtomicBoolean();

  LossWatch(Consumer consumer, PositionStore store) {
    this.consumer = consumer;
    this.store = store;
  }

  /** Looks after each pause until the consumer has closed, and then runs {@code onClosed}. */
  void start(Duration pause, Runnable onClosed) {
    var _ =
        Watchdog.after(
            pause,
            () -> {
              if (consumer.health().state() == Health.State.CLOSED) {
                onClosed.run();
              } else {
                look();
                start(pause, onClosed);
              }
            });
  }

  void committed(PositionTable.Key key, Position position) {
    commits.put(key, new Commit(key, position, numbers.incrementAndGet()));
  }

  /** Asks for a check with the next look that succeeds. */
  private void doubt() {
    isInDoubt.set(true);
  }

  private void look() {
    List<Commit> newestFirst =
        commits.values().stream()
            .sorted(Comparator.comparingLong(Commit::number).reversed())
            .toList();
    try {
      for (List<Commit> group :
          newestFirst.stream().collect(groupingBy(commit -> commit.key.destination())).values()) {
        for (int from = 0; from < group.size(); from += NAMES_PER_READ) {
          readBack(group.subList(from, Math.min(from + NAMES_PER_READ, group.size())));
        }
      }
    } catch (Exception e) {
      doubt();
      return;
    }
    newestFirst.stream().skip(COMMITS_KEPT).forEach(commit -> commits.remove(commit.key, commit));
    if (isInDoubt.getAndSet(false)) {
      consumer.checkPositions();
    }
  }

  /** Compares commits of one destination with the database. */
  private void readBack(List<Commit> batch) throws Exception {
    List<String> names = batch.stream().map(commit -> commit.key.interfaceName()).toList();
    Map<String, Position> stored = store.read(batch.get(0).key.destination(), names);
    for (Commit commit : batch) {
      Position found = stored.get(commit.key.interfaceName());
      if (found == null || !found.includes(commit.position)) {
        commits.remove(commit.key, commit);
        doubt();
      }
    }
  }
}
