package io.ordo;

import com.google.protobuf.ByteString;
import io.ordo.OrdoObserver.Observation;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletionException;
import ordo.v1.Common;
import ordo.v1.Work.WorkAssignment;

/** Reports one operation to a client's observers, whose failures never affect the message. */
final class Observed {
  static final Observed NONE = new Observed(List.of(), 0);

  private static final Set<String> FAILURES = Set.of("retry", "reject", "unavailable", "hold");
  private static final Log OBSERVER_FAILURES = new Log();

  private final List<Observation> observations;
  private final long sequence;

  private Observed(List<Observation> observations, long sequence) {
    this.observations = observations;
    this.sequence = sequence;
  }

  static Observed send(
      Cluster cluster, String interfaceName, ByteString id, List<Common.Header> headers) {
    if (cluster.observers.isEmpty()) {
      return NONE;
    }
    return begin(
        cluster.observers,
        0,
        new Operation(
            cluster.server(), Operation.Kind.SEND, interfaceName, Wire.uuid(id), "", 1, headers));
  }

  static Observed process(Cluster cluster, WorkAssignment work) {
    if (cluster.observers.isEmpty()) {
      return NONE;
    }
    return begin(
        cluster.observers,
        work.getSequence(),
        new Operation(
            cluster.server(),
            Operation.Kind.PROCESS,
            work.getInterface(),
            Wire.uuid(work.getMessageId()),
            work.getStage(),
            work.getAttempts() + 1,
            work.getHeadersList()));
  }

  static Observed deliver(Cluster cluster, Delivery delivery) {
    if (cluster.observers.isEmpty() || delivery.isSkip()) {
      return NONE;
    }
    return begin(
        cluster.observers,
        delivery.sequence(),
        new Operation(
            cluster.server(),
            Operation.Kind.DELIVER,
            delivery.interfaceName(),
            delivery.messageId(),
            delivery.destination(),
            delivery.attempts() + 1,
            delivery.wire.getMessage().getHeadersList()));
  }

  private static Observed begin(List<OrdoObserver> observers, long sequence, Operation operation) {
    List<Observation> observations = new ArrayList<>(observers.size());
    for (OrdoObserver observer : observers) {
      guarded(() -> observations.add(Objects.requireNonNull(observer.begin(operation))));
    }
    return new Observed(observations, sequence);
  }

  List<Common.Header> withTraceContext(List<Common.Header> headers) {
    List<Common.Header> traced = headers;
    for (Observation observation : observations) {
      try {
        traced = TraceHeaders.add(traced, observation.traceContext());
      } catch (Throwable e) {
        warn(e);
      }
    }
    return traced;
  }

  /** Returns what to run on this thread after the handler. */
  Runnable enter() {
    if (observations.isEmpty()) {
      return () -> {};
    }
    List<Runnable> exits = new ArrayList<>(observations.size());
    observations.forEach(observation -> guarded(() -> exits.add(0, observation.enter())));
    return () -> exits.forEach(Observed::guarded);
  }

  void accepted(Accepted accepted) {
    end(accepted.duplicate() ? "duplicate" : "accepted", accepted.sequence(), null);
  }

  void failed(RuntimeException thrown) {
    end("failed", 0, thrown);
  }

  /** {@code thrown} is null unless the handler threw. */
  void reported(Outcome outcome, Throwable thrown) {
    if (!observations.isEmpty()) {
      end(outcome.wire.getOutcomeCase().name().toLowerCase(Locale.ROOT), sequence, thrown);
    }
  }

  /** {@code thrown} is null unless the handler threw. */
  void answered(Answer answer, Throwable thrown) {
    if (!observations.isEmpty()) {
      String kind = answer.wire.getAnswerCase().name().toLowerCase(Locale.ROOT);
      end(answer.wire.getUnavailable().getHold() ? "hold" : kind, sequence, thrown);
    }
  }

  void aborted() {
    end("aborted", sequence, null);
  }

  private void end(String outcome, long knownSequence, Throwable thrown) {
    if (observations.isEmpty()) {
      return;
    }
    Throwable cause =
        thrown instanceof CompletionException && thrown.getCause() != null
            ? thrown.getCause()
            : thrown;
    Optional<String> errorType =
        cause != null
            ? Optional.of(cause.getClass().getName())
            : Optional.of(outcome).filter(FAILURES::contains);
    OrdoObserver.Result result = new OrdoObserver.Result(outcome, knownSequence, errorType);
    observations.forEach(observation -> guarded(() -> observation.end(result)));
  }

  private static void guarded(Runnable call) {
    try {
      call.run();
    } catch (Throwable e) {
      warn(e);
    }
  }

  private static void warn(Throwable thrown) {
    OBSERVER_FAILURES.warn("an observer threw " + Log.withoutText(thrown));
  }
}
