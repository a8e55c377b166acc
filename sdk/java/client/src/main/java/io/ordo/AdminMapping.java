package io.ordo;

import io.ordo.admin.Attributes;
import io.ordo.admin.ClusterStatus;
import io.ordo.admin.DeadLetter;
import io.ordo.admin.DeadLetterDetails;
import io.ordo.admin.DestinationState;
import io.ordo.admin.Explanation;
import io.ordo.admin.InterfaceInfo;
import io.ordo.admin.MessageEvent;
import io.ordo.admin.MessageInfo;
import io.ordo.admin.OperatorHold;
import io.ordo.admin.Ownership;
import io.ordo.admin.Ownerships;
import io.ordo.admin.Problem;
import io.ordo.admin.Problems;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.Set;
import java.util.UUID;
import ordo.v1.Admin.ExplainInterfaceResponse;
import ordo.v1.Admin.GetClusterStatusResponse;
import ordo.v1.Admin.GetDeadLetterResponse;
import ordo.v1.Admin.GetOwnershipRequest;
import ordo.v1.Admin.GetOwnershipResponse;
import ordo.v1.Admin.Interface;
import ordo.v1.Admin.OwnershipQuery;
import ordo.v1.Admin.StageSuspension;
import ordo.v1.Status.ListProblemsResponse;
import ordo.v1.Status.ProblemExample;

/** Converts the responses of administrative calls to the public types. */
final class AdminMapping {
  private AdminMapping() {}

  static InterfaceInfo interfaceInfo(Interface it) {
    return new InterfaceInfo(
        it.getName(),
        Wire.uuid(it.getInterfaceId()),
        it.getIncarnation(),
        it.getConfigVersion(),
        ConfigMapping.fromWire(it.getConfig()),
        it.getLastSequence(),
        it.getWatermark(),
        it.getDestinationsList().stream().map(AdminMapping::destination).toList(),
        it.getDeadLetters(),
        it.getFailed(),
        it.getFiltered(),
        it.getHeldKeys(),
        it.getSuspensionsList().stream().map(AdminMapping::suspension).toList(),
        it.hasQuarantine() ? Optional.of(it.getQuarantine().getInvariant()) : Optional.empty(),
        it.getIngestHeld(),
        it.getDeliveryHeld(),
        time(it.getLastAcceptedMs()),
        time(it.getLastDeliveredMs()),
        Duration.ofMillis(it.getSilentForMs()),
        it.getFirstSequence(),
        it.getForwarding(),
        it.getFirstSequencePending());
  }

  private static DestinationState destination(ordo.v1.Admin.DestinationState it) {
    return new DestinationState(
        it.getName(),
        it.getCheckpoint(),
        it.getEpoch(),
        it.getHolder(),
        Duration.ofMillis(it.getSuspendedMs()),
        it.getHeld(),
        it.hasAhead(),
        it.getReason(),
        it.getAttempts(),
        it.getRepeats(),
        it.getLosses(),
        it.getDelivered(),
        it.getSkipped(),
        it.getInFlight(),
        it.getHeldKeys(),
        it.hasOperatorHold() ? Optional.of(hold(it.getOperatorHold())) : Optional.empty(),
        it.getOperatorHoldsList().stream().map(AdminMapping::hold).toList());
  }

  private static OperatorHold hold(ordo.v1.Admin.OperatorHold it) {
    return new OperatorHold(Instant.ofEpochMilli(it.getSinceMs()), it.getReason());
  }

  static Ownerships ownerships(GetOwnershipRequest request, GetOwnershipResponse response) {
    Map<String, Ownership> existing = new HashMap<>();
    for (int i = 0; i < request.getInterfacesCount(); i++) {
      OwnershipQuery query = request.getInterfaces(i);
      if (!response.getInterfaces(i).getInterfaceId().isEmpty()) {
        existing.put(query.getInterface(), ownership(query, response.getInterfaces(i)));
      }
    }
    return new Ownerships(response.getIncarnation(), existing);
  }

  private static Ownership ownership(OwnershipQuery query, ordo.v1.Admin.Ownership it) {
    Set<UUID> known = new HashSet<>();
    for (int i = 0; i < query.getMessageIdsCount(); i++) {
      if (it.getKnown(i)) {
        known.add(Wire.uuid(query.getMessageIds(i)));
      }
    }
    return new Ownership(
        Wire.uuid(it.getInterfaceId()),
        it.getConfigVersion(),
        it.getForwarding(),
        it.getAccepting(),
        it.getDedupMessages(),
        known);
  }

  private static InterfaceInfo.Suspension suspension(StageSuspension it) {
    return new InterfaceInfo.Suspension(
        it.getStage(),
        Instant.ofEpochMilli(it.getSinceMs()),
        Duration.ofMillis(it.getRetryInMs()),
        it.getReason());
  }

  static ClusterStatus clusterStatus(GetClusterStatusResponse it) {
    return new ClusterStatus(
        it.getClusterId().isEmpty() ? Optional.empty() : Optional.of(Wire.uuid(it.getClusterId())),
        it.getNodeId(),
        it.getVersion(),
        nonzero(it.getLeaderId()),
        it.getLeaderConfirmed(),
        it.getTerm(),
        it.getAppliedIndex(),
        it.getNodesList().stream().map(AdminMapping::node).toList(),
        it.getProblemsList(),
        it.getFeatureLevel(),
        Math.max(1, it.getIncarnation()),
        it.getHeldInterfaces(),
        it.getCaller());
  }

  private static ClusterStatus.Node node(ordo.v1.Admin.Node it) {
    return new ClusterStatus.Node(
        it.getNodeId(),
        it.getPublicAddress(),
        named(it.getRole(), "NODE_ROLE_", ClusterStatus.Role.UNKNOWN),
        it.getMatchedIndex());
  }

  static Problems problems(ListProblemsResponse it) {
    return new Problems(
        it.getProblemsList().stream().map(AdminMapping::problem).toList(),
        it.getTotal(),
        it.getTotals().getInterfaces(),
        it.getTotals().getTroubled(),
        it.getTotals().getUnreleased(),
        it.getTotals().getBacklog(),
        it.getTotals().getDeadLetters());
  }

  private static Problem problem(ordo.v1.Status.Problem it) {
    return new Problem(
        it.getId(),
        named(it.getKind(), "PROBLEM_KIND_", Problem.Kind.UNKNOWN),
        named(it.getSeverity(), "SEVERITY_", Problem.Severity.UNKNOWN),
        it.getStage(),
        it.getDestination(),
        it.getReason(),
        it.getInterfaces(),
        it.getExamplesList().stream().map(ProblemExample::getInterface).toList(),
        it.getWaiting(),
        it.getCount(),
        time(it.getSinceMs()));
  }

  static Explanation explanation(ExplainInterfaceResponse it) {
    return new Explanation(
        it.getSentencesList(),
        interfaceInfo(it.getInterface()),
        it.hasHead() ? Optional.of(message(it.getHead(), it.getWithheld())) : Optional.empty(),
        Duration.ofMillis(it.getHeadWaitingMs()),
        it.getBehind(),
        it.getBehindReady(),
        it.getWorkers());
  }

  static MessageInfo message(ordo.v1.Admin.Message it, boolean withheld) {
    var attributes = new Attributes(it.getKey().toByteArray(), Wire.headers(it.getHeadersList()));
    return new MessageInfo(
        it.getInterface(),
        it.getSequence(),
        Wire.uuid(it.getMessageId()),
        it.getOrigin(),
        named(it.getStatus(), "MESSAGE_STATUS_", MessageInfo.Status.UNKNOWN),
        it.getReleased(),
        it.getStage(),
        it.getWorker(),
        it.getAttempts(),
        it.getLosses(),
        Duration.ofMillis(it.getRetryInMs()),
        it.getPayloadBytes(),
        withheld ? Optional.empty() : Optional.of(attributes),
        events(it.getEventsList()));
  }

  private static List<MessageEvent> events(List<ordo.v1.Admin.MessageEvent> events) {
    return events.stream().map(AdminMapping::event).toList();
  }

  private static MessageEvent event(ordo.v1.Admin.MessageEvent it) {
    return new MessageEvent(
        named(it.getKind(), "MESSAGE_EVENT_KIND_", MessageEvent.Kind.UNKNOWN),
        time(it.getAtMs()),
        it.getPlace(),
        it.getReason());
  }

  static DeadLetter deadLetter(ordo.v1.Admin.DeadLetter it) {
    return new DeadLetter(
        it.getInterface(),
        it.getSequence(),
        Wire.uuid(it.getMessageId()),
        it.getOrigin(),
        it.getStage(),
        it.getDestination(),
        named(it.getCause(), "DEAD_LETTER_CAUSE_", DeadLetter.Cause.UNKNOWN),
        it.getReason(),
        it.getAttempts(),
        it.getLosses(),
        Instant.ofEpochMilli(it.getFailedAtMs()),
        it.getPayloadBytes(),
        nonzero(it.getRedrivenAs()),
        it.getParked());
  }

  static DeadLetterDetails deadLetterDetails(GetDeadLetterResponse it) {
    return new DeadLetterDetails(
        deadLetter(it.getDeadLetter()),
        it.getWithheld() ? Optional.empty() : Optional.of(new DeadLetterContents(it)),
        events(it.getEventsList()));
  }

  /** Returns the constant with the name that {@code value} has after {@code prefix}. */
  static <E extends Enum<E>> E named(Enum<?> value, String prefix, E unknown) {
    String name = value.name().substring(value.name().startsWith(prefix) ? prefix.length() : 0);
    try {
      return Enum.valueOf(unknown.getDeclaringClass(), name);
    } catch (IllegalArgumentException e) {
      return unknown;
    }
  }

  static Optional<Instant> time(long millis) {
    return millis == 0 ? Optional.empty() : Optional.of(Instant.ofEpochMilli(millis));
  }

  static OptionalLong nonzero(long value) {
    return value == 0 ? OptionalLong.empty() : OptionalLong.of(value);
  }
}
