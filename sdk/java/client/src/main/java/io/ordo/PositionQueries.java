package io.ordo;

import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import ordo.v1.DeliveryOuterClass.DeliverRequest;
import ordo.v1.DeliveryOuterClass.PositionQuery;
import ordo.v1.DeliveryOuterClass.StoredPosition;

/** Answers the leader's queries for positions. Only the consumer's loop uses it. */
final class PositionQueries {
  private static final long ANSWER_WITHIN = TimeUnit.SECONDS.toNanos(30);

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

  /** The round that the current stream waits for, or null. */
  private volatile Round current;

  private int reads;
  private boolean wantsCheck;

  PositionQueries(ConsumerLoop loop) {
    this.loop = loop;
  }

  void askForCheck() {
    wantsCheck = true;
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
    return wantsCheck || isAnswerDue();
  }

  void takeRequests(DeliverRequest.Builder frame) {
    frame.setCheckPositions(wantsCheck);
    wantsCheck = false;
    if (isAnswerDue()) {
      frame.addAllPositions(current.answers);
      current = null;
    }
  }

  void streamEnded() {
    current = null;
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
      return names.stream().map(name -> toWire(stored.get(name))).toList();
    } catch (Throwable e) {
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
