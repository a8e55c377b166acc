package io.ordo;

import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import ordo.v1.DeliveryOuterClass.DeliverRequest;
import ordo.v1.DeliveryOuterClass.PositionQuery;
import ordo.v1.DeliveryOuterClass.StoredPosition;

/**
 * Answers the leader's queries for positions, and asks for them whenever a store may have lost
 * commits. Only the consumer's loop uses it, unless a method says otherwise.
 */
final class PositionQueries {
  private static final long ANSWER_WITHIN = TimeUnit.SECONDS.toNanos(30);

  /** A pool hides a failover, and no delivery reveals the loss on a quiet interface. */
  private static final long CHECK_EVERY = TimeUnit.MINUTES.toNanos(5);

  /** The least time between a check and the next one that a failure causes. */
  private static final long CHECK_GAP = TimeUnit.SECONDS.toNanos(10);

  /** Limits the reads that pile up behind a store that never returns. */
  private static final int READS_MAX = 2_000;

  private static final StoredPosition UNKNOWN =
      StoredPosition.newBuilder().setIsUnknown(true).build();

  private record Source(PositionStore store, String destination) {}

  /** The queries of one frame, which are answered together. */
  private static final class Round {
    final List<PositionQuery> queries;
    final List<StoredPosition> answers;
    final long receivedAt;
    int readsLeft;

    Round(List<PositionQuery> queries, long receivedAt) {
      this.queries = queries;
      this.receivedAt = receivedAt;
      answers = new ArrayList<>(Collections.nCopies(queries.size(), UNKNOWN));
    }
  }

  private final ConsumerLoop loop;
  private final Log warnings = new Log();
  private final AtomicBoolean hasFailed = new AtomicBoolean();

  /** The round that the current stream waits for, or null. */
  private volatile Round current;

  private int reads;

  /** When to ask for the next check, or null for never. */
  private Long checkAt;

  private Long checkedAt;
  private volatile boolean hasStore;

  PositionQueries(ConsumerLoop loop) {
    this.loop = loop;
  }

  void askForCheck() {
    checkWithin(0);
  }

  void subscribedWithStore() {
    hasStore = true;
    checkWithin(CHECK_EVERY);
  }

  /** Notes from any thread that a store or its receiver has failed. */
  void failed() {
    hasFailed.set(true);
  }

  /** Notes from any thread that a store or its receiver works, which may end an outage. */
  void worked() {
    if (hasStore && hasFailed.compareAndSet(true, false)) {
      loop.post(() ->
          checkWithin(checkedAt == null ? 0 : checkedAt + CHECK_GAP - loop.lease.now().nanos()));
    }
  }

  void received(List<PositionQuery> queries) {
    Round round = new Round(queries, loop.lease.now().nanos());
    current = round;
    Map<Source, List<Integer>> bySource = new HashMap<>();
    for (int index = 0; index < queries.size(); index++) {
      PositionQuery query = queries.get(index);
      SubscribeTo to = loop.subscribedAs(query.getSubscription());
      if (to != null && to.positionStore != null) {
        bySource
            .computeIfAbsent(new Source(to.positionStore, to.destination()), _ -> new ArrayList<>())
            .add(index);
      } else if (to != null) {
        round.answers.set(
            index,
            toWire(loop.rememberedPosition(List.of(query.getInterface(), to.destination()))));
      }
    }
    bySource.forEach((source, indexes) -> startRead(round, source, indexes));
  }

  boolean hasRequests() {
    return isCheckDue() || isAnswerDue();
  }

  void takeRequests(DeliverRequest.Builder frame) {
    if (isCheckDue()) {
      frame.setCheckPositions(true);
      checkedAt = loop.lease.now().nanos();
      checkAt = hasStore ? checkedAt + CHECK_EVERY : null;
    }
    if (isAnswerDue()) {
      frame.addAllPositions(current.answers);
      current = null;
    }
  }

  void streamEnded() {
    current = null;
  }

  private void checkWithin(long nanos) {
    long at = loop.lease.now().nanos() + nanos;
    if (checkAt == null || at - checkAt < 0) {
      checkAt = at;
    }
  }

  private boolean isCheckDue() {
    return checkAt != null && loop.lease.now().nanos() - checkAt >= 0;
  }

  private boolean isAnswerDue() {
    return current != null
        && (current.readsLeft == 0
            || loop.lease.now().nanos() - current.receivedAt >= ANSWER_WITHIN);
  }

  private void startRead(Round round, Source source, List<Integer> indexes) {
    if (reads == READS_MAX) {
      return;
    }
    reads++;
    round.readsLeft++;
    List<String> names =
        indexes.stream().map(index -> round.queries.get(index).getInterface()).toList();
    loop.dispatcher.queries.execute(() -> {
      List<StoredPosition> found = round == current ? read(source, names) : List.of();
      loop.post(() -> {
        reads--;
        round.readsLeft--;
        for (int i = 0; i < found.size(); i++) {
          round.answers.set(indexes.get(i), found.get(i));
        }
      });
    });
  }

  /** Returns an answer for each name, or none if the store fails. */
  private List<StoredPosition> read(Source source, List<String> names) {
    try {
      Map<String, Position> stored =
          source.store.read(source.destination, names.stream().distinct().toList());
      worked();
      return names.stream().map(name -> toWire(stored.get(name))).toList();
    } catch (Throwable e) {
      failed();
      warnings.warn(
          "the positions for the destination "
              + source.destination
              + " will be read again after "
              + Log.withoutText(e));
      return List.of();
    }
  }

  private static StoredPosition toWire(Position position) {
    return position == null
        ? StoredPosition.getDefaultInstance()
        : StoredPosition.newBuilder().setPosition(position.toWire()).build();
  }
}
