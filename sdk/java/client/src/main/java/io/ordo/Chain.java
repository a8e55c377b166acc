package io.ordo;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import ordo.v1.Common.Header;
import ordo.v1.Work.WorkAssignment;
import ordo.v1.Work.WorkChainedOutcome;
import ordo.v1.Work.WorkChainedStage;
import ordo.v1.Work.WorkComplete;
import ordo.v1.Work.WorkReport;

/**
 * Collects the outcomes of an assignment's stages in one report, and derives each chained stage's
 * input. One thread at a time uses it.
 */
final class Chain {
  private final WorkAssignment assignment;
  private WorkReport report;

  /** The last stage's completion, or null if no stage can follow it. */
  private WorkComplete completion;

  Chain(WorkAssignment assignment) {
    this.assignment = assignment;
  }

  WorkReport report() {
    return report;
  }

  /**
   * Adds the outcome for this input. A chained outcome that does not fit is left out, and the node
   * assigns its stage again.
   */
  void add(WorkAssignment input, Outcome outcome, long tookNanos) {
    if (report == null) {
      report = Reports.of(input, outcome);
      completion = report.hasComplete() ? report.getComplete() : null;
      return;
    }
    WorkReport longer = report.toBuilder().addChain(chained(input, outcome, tookNanos)).build();
    completion = null;
    if (longer.getSerializedSize() <= Wire.BODY_BYTES_MAX
        && Reports.parts(longer) <= Wire.FRAME_PARTS_MAX) {
      report = longer;
      completion = outcome.wire.hasComplete() ? outcome.wire.getComplete() : null;
    }
  }

  /** Returns the next stage's input as the node would assign it, or null if the chain ends. */
  WorkAssignment next(WorkAssignment last) {
    if (completion == null
        || report.getChainCount() == assignment.getChainCount()
        || report.getSerializedSize() > Wire.CHAIN_BYTES_TARGET) {
      return null;
    }
    WorkChainedStage stage = assignment.getChain(report.getChainCount());
    WorkAssignment.Builder input =
        last.toBuilder()
            .setStage(stage.getStage())
            .setIdempotencyKey(stage.getIdempotencyKey())
            .setStageGeneration(stage.getStageGeneration())
            .clearAttempts()
            .clearDeferrals()
            .clearDeferState();
    if (completion.hasPayload()) {
      input.setPayload(completion.getPayload());
    }
    if (!completion.getKey().isEmpty()) {
      input.setKey(completion.getKey());
    }
    if (completion.getHeadersCount() > 0) {
      input.clearHeaders().addAllHeaders(merged(last.getHeadersList(), completion));
    }
    return input.build();
  }

  /** A replaced header keeps its place. Only a stage's empty value removes one. */
  private static Iterable<Header> merged(List<Header> headers, WorkComplete completion) {
    Map<String, Header> merged = new LinkedHashMap<>();
    headers.forEach(header -> merged.put(header.getName(), header));
    for (Header header : completion.getHeadersList()) {
      if (header.getValue().isEmpty()) {
        merged.remove(header.getName());
      } else {
        merged.put(header.getName(), header);
      }
    }
    return merged.values();
  }

  private static WorkChainedOutcome.Builder chained(
      WorkAssignment input, Outcome outcome, long tookNanos) {
    WorkChainedOutcome.Builder chained =
        WorkChainedOutcome.newBuilder().setStage(input.getStage()).setTookMs(millis(tookNanos));
    WorkReport wire = outcome.wire;
    return switch (wire.getOutcomeCase()) {
      case COMPLETE -> chained.setComplete(wire.getComplete());
      case RETRY -> chained.setRetry(wire.getRetry());
      case REJECT -> chained.setReject(wire.getReject());
      case FILTER -> chained.setFilter(wire.getFilter());
      case DEFER -> chained.setDefer(wire.getDefer());
      case UNAVAILABLE ->
          chained.setUnavailable(
              wire.getUnavailable().toBuilder().setStageGeneration(input.getStageGeneration()));
      case OUTCOME_NOT_SET -> throw new AssertionError("every Outcome has a kind");
    };
  }

  /** Converts a time to the protocol's unsigned milliseconds. */
  static int millis(long nanos) {
    return (int) Math.min(TimeUnit.NANOSECONDS.toMillis(Math.max(nanos, 0)), 0xffff_ffffL);
  }
}
