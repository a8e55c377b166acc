package io.ordo;

import com.google.protobuf.FieldMask;
import io.ordo.admin.DestinationConfig;
import io.ordo.admin.FailurePolicy;
import io.ordo.admin.InterfaceConfig;
import io.ordo.admin.OnReject;
import io.ordo.admin.OptionalSetting;
import io.ordo.admin.StageConfig;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import ordo.v1.Admin.CreateInterfaceRequest;
import ordo.v1.Admin.FailureAction;

/**
 * Converts an interface's configuration. It refuses values that the protocol cannot carry, and
 * leaves the ranges of the settings to the server.
 */
final class ConfigMapping {
  private static final Duration TIME_MAX = Duration.ofDays(366);
  private static final Duration SHORT_TIME_MAX = Duration.ofMillis(0xffff_ffffL);

  private static final String KNOWN_PATHS =
      """
      window backlog dedup_messages paused payload_bytes_max dead_letters_max
      dead_letter_bytes_max draining on_failure halt_after_failures hold_key keep_payload_hours
      keep_record_hours indexed_headers index_message_ids silence_ms kept_headers keep_original
      managed_by keep_id_hours breaker_failures stages.name stages.max_attempts stages.max_losses
      stages.lease_ms stages.backoff_ms stages.backoff_ms_max stages.work_ms_max stages.deadline_ms
      stages.pause_ms_max stages.chained stages.on_reject destinations.name
      destinations.max_attempts destinations.max_in_flight destinations.on_failure
      destinations.max_losses destinations.halt_after_failures destinations.on_reject
      """;

  /** The settings that this client knows. An update with this mask leaves all others alone. */
  static final FieldMask KNOWN_SETTINGS =
      FieldMask.newBuilder().addAllPaths(List.of(KNOWN_PATHS.strip().split("\\s+"))).build();

  private ConfigMapping() {}

  /** Takes each {@link OptionalSetting} that {@code config} lacks from {@code current}. */
  static ordo.v1.Admin.InterfaceConfig completed(
      ordo.v1.Admin.InterfaceConfig config, ordo.v1.Admin.InterfaceConfig current) {
    var wire = config.toBuilder();
    wire.setKeptHeaders((config.hasKeptHeaders() ? config : current).getKeptHeaders());
    wire.setKeepOriginal((config.hasKeepOriginal() ? config : current).getKeepOriginal());
    wire.setManagedBy((config.hasManagedBy() ? config : current).getManagedBy());
    wire.setKeepIdHours((config.hasKeepIdHours() ? config : current).getKeepIdHours());
    if (!config.hasBreakerFailures() && current.hasBreakerFailures()) {
      wire.setBreakerFailures(current.getBreakerFailures());
    }
    for (int index = 0; index < wire.getStagesCount(); index++) {
      var stage = wire.getStages(index).toBuilder();
      for (var before : current.getStagesList()) {
        if (before.getName().equals(stage.getName())) {
          // The first stage is never chained.
          if (index > 0 && !stage.hasChained()) {
            stage.setChained(before.getChained());
          }
          if (!stage.hasOnReject()) {
            stage.setOnRejectValue(before.getOnRejectValue());
          }
        }
      }
      wire.setStages(index, stage);
    }
    for (int index = 0; index < wire.getDestinationsCount(); index++) {
      var destination = wire.getDestinations(index).toBuilder();
      for (var before : current.getDestinationsList()) {
        if (before.getName().equals(destination.getName())) {
          if (!destination.hasOnReject()) {
            destination.setOnRejectValue(before.getOnRejectValue());
          }
          if (!destination.hasMaxLosses() && before.hasMaxLosses()) {
            destination.setMaxLosses(before.getMaxLosses());
          }
        }
      }
      wire.setDestinations(index, destination);
    }
    return wire.build();
  }

  /** Returns a request for an interface that, by default, keeps originals if it keeps payloads. */
  static CreateInterfaceRequest.Builder creation(InterfaceConfig config) {
    var wire = toWire(config).toBuilder();
    if (!wire.hasKeepOriginal()) {
      wire.setKeepOriginal(wire.getKeepPayloadHours() > 0);
    }
    return CreateInterfaceRequest.newBuilder().setConfig(wire).setZeroIsOff(true);
  }

  static ordo.v1.Admin.InterfaceConfig toWire(InterfaceConfig config) {
    var wire =
        ordo.v1.Admin.InterfaceConfig.newBuilder()
            .addAllStages(config.stages().stream().map(ConfigMapping::toWire).toList())
            .addAllDestinations(config.destinations().stream().map(ConfigMapping::toWire).toList())
            .setWindow(count("window", config.window()))
            .setBacklog(count("backlog", config.backlog()))
            .setDedupMessages(count("dedupMessages", config.dedupMessages()))
            .setPaused(config.paused())
            .setDraining(config.draining())
            .setPayloadBytesMax(count("payloadBytesMax", config.payloadBytesMax()))
            .setDeadLettersMax(count("deadLettersMax", config.deadLettersMax()))
            .setDeadLetterBytesMax(count("deadLetterBytesMax", config.deadLetterBytesMax()))
            .setOnFailure(toWire(config.onFailure()))
            .setHaltAfterFailures(count("haltAfterFailures", config.haltAfterFailures()))
            .setHoldKey(config.holdKey())
            .setKeepPayloadHours(hours("keepPayload", config.keepPayload()))
            .setKeepRecordHours(hours("keepRecords", config.keepRecords()))
            .addAllIndexedHeaders(config.indexedHeaders())
            .setIndexMessageIds(config.indexMessageIds())
            .setSilenceMs(millis("silenceAlarm", config.silenceAlarm()));
    var specified = config.specified();
    if (!config.keptHeaders().isEmpty() || specified.contains(OptionalSetting.KEPT_HEADERS)) {
      wire.setKeptHeaders(ordo.v1.Admin.KeptHeaders.newBuilder().addAllNames(config.keptHeaders()));
    }
    if (config.keepOriginal() || specified.contains(OptionalSetting.KEEP_ORIGINAL)) {
      wire.setKeepOriginal(config.keepOriginal());
    }
    if (!config.managedBy().isEmpty() || specified.contains(OptionalSetting.MANAGED_BY)) {
      wire.setManagedBy(config.managedBy());
    }
    if (!config.keepIds().isZero() || specified.contains(OptionalSetting.KEEP_IDS)) {
      wire.setKeepIdHours(hours("keepIds", config.keepIds()));
    }
    if (config.breakerFailures() != 0 || specified.contains(OptionalSetting.BREAKER_FAILURES)) {
      wire.setBreakerFailures(count("breakerFailures", config.breakerFailures()));
    }
    return wire.build();
  }

  private static ordo.v1.Admin.StageConfig toWire(StageConfig stage) {
    var wire =
        ordo.v1.Admin.StageConfig.newBuilder()
            .setName(stage.name())
            .setMaxAttempts(count("maxAttempts", stage.maxAttempts()))
            .setMaxLosses(count("maxLosses", stage.maxLosses()))
            .setLeaseMs(shortMillis("lease", stage.lease()))
            .setBackoffMs(shortMillis("backoff", stage.backoff()))
            .setBackoffMsMax(shortMillis("backoffMax", stage.backoffMax()))
            .setWorkMsMax(shortMillis("workMax", stage.workMax()))
            .setDeadlineMs(millis("deadline", stage.deadline()))
            .setPauseMsMax(shortMillis("pauseMax", stage.pauseMax()));
    if (stage.chained() || stage.specified().contains(OptionalSetting.CHAINED)) {
      wire.setChained(stage.chained());
    }
    toWire(stage.onReject(), stage.specified()).ifPresent(wire::setOnReject);
    return wire.build();
  }

  private static ordo.v1.Admin.DestinationConfig toWire(DestinationConfig destination) {
    var wire =
        ordo.v1.Admin.DestinationConfig.newBuilder()
            .setName(destination.name())
            .setMaxAttempts(count("maxAttempts", destination.maxAttempts()))
            .setMaxInFlight(count("maxInFlight", destination.maxInFlight()))
            .setOnFailure(toWire(destination.onFailure()))
            .setHaltAfterFailures(count("haltAfterFailures", destination.haltAfterFailures()));
    if (destination.maxLosses() != 0
        || destination.specified().contains(OptionalSetting.MAX_LOSSES)) {
      wire.setMaxLosses(count("maxLosses", destination.maxLosses()));
    }
    toWire(destination.onReject(), destination.specified()).ifPresent(wire::setOnReject);
    return wire.build();
  }

  /** Returns nothing if an update is to keep the current value. */
  private static Optional<ordo.v1.Admin.OnReject> toWire(
      OnReject onReject, Set<OptionalSetting> specified) {
    return switch (onReject) {
      case FAIL ->
          specified.contains(OptionalSetting.ON_REJECT)
              ? Optional.of(ordo.v1.Admin.OnReject.ON_REJECT_FAIL)
              : Optional.empty();
      case FINAL -> Optional.of(ordo.v1.Admin.OnReject.ON_REJECT_FINAL);
      case UNKNOWN -> Optional.empty();
    };
  }

  private static ordo.v1.Admin.FailurePolicy toWire(FailurePolicy policy) {
    FailureAction action =
        switch (policy.action()) {
          case SKIP -> FailureAction.FAILURE_ACTION_SKIP;
          case HOLD -> FailureAction.FAILURE_ACTION_HOLD;
          case HOLD_THEN_HALT -> FailureAction.FAILURE_ACTION_HOLD_THEN_HALT;
          case HALT -> FailureAction.FAILURE_ACTION_HALT;
          case HOLD_KEY -> FailureAction.FAILURE_ACTION_HOLD_KEY;
          case UNKNOWN ->
              throw new IllegalArgumentException(
                  "onFailure is a policy that this client does not know; replace it, or upgrade"
                      + " the client");
        };
    return ordo.v1.Admin.FailurePolicy.newBuilder()
        .setAction(action)
        .setHoldMs(millis("onFailure.holdTime", policy.holdTime()))
        .build();
  }

  /**
   * The result specifies every setting, so that an update with it restores all of them. The
   * exceptions are an absent {@code breaker_failures} or {@code max_losses}, for which a specified
   * zero would turn the default off.
   */
  static InterfaceConfig fromWire(ordo.v1.Admin.InterfaceConfig config) {
    var builder = InterfaceConfig.builder();
    if (config.hasBreakerFailures()) {
      builder.breakerFailures(config.getBreakerFailures());
    }
    return builder
        .stages(config.getStagesList().stream().map(ConfigMapping::fromWire).toList())
        .destinations(config.getDestinationsList().stream().map(ConfigMapping::fromWire).toList())
        .window(config.getWindow())
        .backlog(config.getBacklog())
        .dedupMessages(config.getDedupMessages())
        .paused(config.getPaused())
        .draining(config.getDraining())
        .payloadBytesMax(config.getPayloadBytesMax())
        .deadLettersMax(config.getDeadLettersMax())
        .deadLetterBytesMax(config.getDeadLetterBytesMax())
        .onFailure(fromWire(config.getOnFailure()))
        .haltAfterFailures(config.getHaltAfterFailures())
        .holdKey(config.getHoldKey())
        .keepPayload(Duration.ofHours(config.getKeepPayloadHours()))
        .keepRecords(Duration.ofHours(config.getKeepRecordHours()))
        .indexedHeaders(config.getIndexedHeadersList().toArray(String[]::new))
        .indexMessageIds(config.getIndexMessageIds())
        .silenceAlarm(Duration.ofMillis(config.getSilenceMs()))
        .keptHeaders(config.getKeptHeaders().getNamesList().toArray(String[]::new))
        .keepOriginal(config.getKeepOriginal())
        .managedBy(config.getManagedBy())
        .keepIds(Duration.ofHours(config.getKeepIdHours()))
        .build();
  }

  private static StageConfig fromWire(ordo.v1.Admin.StageConfig stage) {
    return StageConfig.named(stage.getName())
        .maxAttempts(stage.getMaxAttempts())
        .maxLosses(stage.getMaxLosses())
        .lease(shortTime(stage.getLeaseMs()))
        .backoff(shortTime(stage.getBackoffMs()))
        .backoffMax(shortTime(stage.getBackoffMsMax()))
        .workMax(shortTime(stage.getWorkMsMax()))
        .deadline(Duration.ofMillis(stage.getDeadlineMs()))
        .pauseMax(shortTime(stage.getPauseMsMax()))
        .chained(stage.getChained())
        .onReject(fromWire(stage.getOnReject()))
        .build();
  }

  private static DestinationConfig fromWire(ordo.v1.Admin.DestinationConfig destination) {
    var builder = DestinationConfig.named(destination.getName());
    if (destination.hasOnFailure()) {
      builder.onFailure(fromWire(destination.getOnFailure()));
    }
    if (destination.hasMaxLosses()) {
      builder.maxLosses(destination.getMaxLosses());
    }
    return builder
        .maxAttempts(destination.getMaxAttempts())
        .maxInFlight(destination.getMaxInFlight())
        .haltAfterFailures(destination.getHaltAfterFailures())
        .onReject(fromWire(destination.getOnReject()))
        .build();
  }

  private static OnReject fromWire(ordo.v1.Admin.OnReject onReject) {
    return onReject == ordo.v1.Admin.OnReject.ON_REJECT_UNSPECIFIED
        ? OnReject.FAIL
        : AdminMapping.named(onReject, "ON_REJECT_", OnReject.UNKNOWN);
  }

  private static FailurePolicy fromWire(ordo.v1.Admin.FailurePolicy policy) {
    if (policy.getAction() == FailureAction.FAILURE_ACTION_UNSPECIFIED) {
      return FailurePolicy.skip();
    }
    return new FailurePolicy(
        AdminMapping.named(policy.getAction(), "FAILURE_ACTION_", FailurePolicy.Action.UNKNOWN),
        Duration.ofMillis(policy.getHoldMs()));
  }

  static long millis(String field, Duration time) {
    return millis(field, time, TIME_MAX);
  }

  /** A time below 1 ms is refused, because it would become 0 and so select the default. */
  private static long millis(String field, Duration time, Duration max) {
    if (time.isNegative() || time.compareTo(max) > 0 || (!time.isZero() && time.toMillis() == 0)) {
      throw new IllegalArgumentException(
          field + " is " + time + "; it must be zero, or from 1 ms to " + max.toDays() + " days");
    }
    return time.toMillis();
  }

  private static int shortMillis(String field, Duration time) {
    return (int) millis(field, time, SHORT_TIME_MAX);
  }

  private static Duration shortTime(int millis) {
    return Duration.ofMillis(Integer.toUnsignedLong(millis));
  }

  private static int hours(String field, Duration time) {
    if (millis(field, time) % Duration.ofHours(1).toMillis() != 0) {
      throw new IllegalArgumentException(field + " is " + time + "; it must be whole hours");
    }
    return (int) time.toHours();
  }

  private static int count(String field, int value) {
    return (int) count(field, (long) value);
  }

  private static long count(String field, long value) {
    if (value < 0) {
      throw new IllegalArgumentException(field + " is " + value + "; it must not be negative");
    }
    return value;
  }
}
