package io.ordo;

import io.grpc.Status;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import ordo.v1.Work.WorkAssignment;
import ordo.v1.Work.WorkChainedOutcome;
import ordo.v1.Work.WorkComplete;
import ordo.v1.Work.WorkExtend;
import ordo.v1.Work.WorkHello;
import ordo.v1.Work.WorkReport;
import ordo.v1.Work.WorkRequest;
import ordo.v1.Work.WorkResult;
import ordo.v1.Work.WorkRetry;

/** A worker's reports until they have a result. They outlive every stream. */
final class Reports {
  /** {@code lastStage} is empty unless the assignment has a chain. */
  private record Pending(WorkReport report, String lastStage, long lastBegan) {}

  private final Deque<Pending> outbox = new ArrayDeque<>();

  /** Results come in this order. */
  private final Deque<Pending> unanswered = new ArrayDeque<>();

  private final List<Pending> postponed = new ArrayList<>();
  private final Log refusals = new Log();

  /**
   * Builds the report. An outcome that fits into no frame would end every stream, so it becomes a
   * retry.
   */
  static WorkReport of(WorkAssignment assignment, Outcome outcome) {
    WorkReport.Builder report =
        outcome.wire.toBuilder()
            .setInterfaceId(assignment.getInterfaceId())
            .setSequence(assignment.getSequence())
            .setStage(assignment.getStage())
            .setTurn(assignment.getTurn());
    if (report.hasUnavailable()) {
      report.setUnavailable(
          report.getUnavailable().toBuilder().setStageGeneration(assignment.getStageGeneration()));
    }
    WorkReport built = report.build();
    if (built.getSerializedSize() > Wire.BODY_BYTES_MAX) {
      return asRetry(
          built,
          "it has "
              + built.getSerializedSize()
              + " bytes, and a frame allows "
              + Wire.BODY_BYTES_MAX);
    }
    if (parts(built) > Wire.FRAME_PARTS_MAX) {
      return asRetry(
          built,
          "it has "
              + parts(built)
              + " headers and destinations, and a frame allows "
              + Wire.FRAME_PARTS_MAX);
    }
    return built;
  }

  private static WorkReport asRetry(WorkReport report, String why) {
    String reason = (report.hasDefer() ? "deferral" : "completion") + " refused: " + why;
    return report.toBuilder()
        .clearChain()
        .setRetry(WorkRetry.newBuilder().setReason(Wire.reason(reason)))
        .build();
  }

  /** Counts headers, destinations and chained outcomes. */
  static int parts(WorkReport report) {
    int parts = parts(report.getComplete());
    for (WorkChainedOutcome chained : report.getChainList()) {
      parts += 1 + parts(chained.getComplete());
    }
    return parts;
  }

  private static int parts(WorkComplete complete) {
    return complete.getHeadersCount() + complete.getDestinationsCount();
  }

  /** Adds the running stage to an extension or hold, unless it is empty. */
  static WorkExtend running(WorkExtend.Builder name, String stage, long began) {
    if (!stage.isEmpty()) {
      name.setRunningStage(stage).setRunningMs(Chain.millis(System.nanoTime() - began));
    }
    return name.build();
  }

  int size() {
    return outbox.size() + unanswered.size() + postponed.size();
  }

  void add(WorkReport report, String lastStage, long lastBegan) {
    outbox.add(new Pending(report, lastStage, lastBegan));
  }

  boolean hasUnsent() {
    return !outbox.isEmpty();
  }

  boolean hasPostponed() {
    return !postponed.isEmpty();
  }

  void fill(WorkRequest.Builder frame) {
    FrameBudget budget = new FrameBudget();
    while (!outbox.isEmpty()) {
      WorkReport report = outbox.getFirst().report();
      if (!budget.take(report.getSerializedSize(), parts(report))) {
        return;
      }
      frame.addReports(report);
      unanswered.add(outbox.removeFirst());
    }
  }

  /** Handles the result of the first report that has none. */
  void onResult(WorkResult result) throws Refusal {
    Pending pending = unanswered.poll();
    if (pending == null) {
      throw Refusal.local(
          Status.Code.INTERNAL, "the node sent more results than there were reports");
    }
    if (result.getReasonValue() == 0) {
      return;
    }
    WorkReport report = pending.report();
    Refusal refusal = Refusal.ofItem(result.getReasonValue(), result.getText());
    switch (refusal.reason) {
      case STALE, UNKNOWN_MESSAGE, UNKNOWN_INTERFACE, QUARANTINED -> {
        // The message was settled otherwise, is gone, or will be assigned again.
      }
      case NOT_LEADER, SUPERSEDED, OUTCOME_UNKNOWN, NODE_FULL, RATE_LIMITED ->
          postponed.add(pending);
      default -> {
        refusals.warn(
            "the report for sequence "
                + report.getSequence()
                + " in stage "
                + report.getStage()
                + " was refused: "
                + refusal.getMessage());
        // The message would otherwise stay here until its lease expires. A denial must not cost it
        // an attempt.
        if (refusal.reason != Reason.PERMISSION_DENIED
            && (report.hasComplete() || report.hasDefer())) {
          add(asRetry(report, refusal.getMessage()), pending.lastStage(), pending.lastBegan());
        }
      }
    }
  }

  void resumePostponed() {
    outbox.addAll(postponed);
    postponed.clear();
  }

  /** Queues everything for the next stream. At worst a repeated report is stale. */
  void streamEnded() {
    while (!unanswered.isEmpty()) {
      outbox.addFirst(unanswered.removeLast());
    }
    resumePostponed();
  }

  /** Names the assignments of all reports in the hello of a new stream. */
  void addHolds(WorkHello.Builder hello) {
    for (Pending pending : outbox) {
      WorkReport report = pending.report();
      WorkExtend.Builder name =
          WorkExtend.newBuilder()
              .setInterfaceId(report.getInterfaceId())
              .setSequence(report.getSequence())
              .setStage(report.getStage())
              .setTurn(report.getTurn());
      hello.addHolds(running(name, pending.lastStage(), pending.lastBegan()));
    }
  }
}
