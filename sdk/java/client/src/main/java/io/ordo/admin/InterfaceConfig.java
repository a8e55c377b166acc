package io.ordo.admin;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;

/**
 * The settings of an interface. Zero selects the default. An update keeps the current value of an
 * {@link OptionalSetting} that the program has not set.
 *
 * @param stages the stages, in order; default none
 * @param destinations the destinations; default one named {@code default}
 * @param window the limit of unreleased messages; default 100,000
 * @param backlog the limit of released messages that are unacknowledged; default 10,000,000
 * @param dedupMessages how many finished messages are known for deduplication; default 1,000
 * @param paused whether ingest is refused and no work is assigned
 * @param draining whether ingest is refused while existing messages finish
 * @param payloadBytesMax the payload limit; default 1 MiB, at most 16 MiB
 * @param deadLettersMax the limit of dead letters; default 100,000
 * @param deadLetterBytesMax the limit of their total size; default 1 GiB
 * @param onFailure what a message that failed in a stage does to later ones; default skip
 * @param haltAfterFailures the failures in a row that hold the interface; default never
 * @param holdKey whether a failed message holds back later ones with the same key
 * @param keepPayload how long delivered payloads are kept, in whole hours; 24 unless it is set, and
 *     not at all if it is zero
 * @param keepRecords how long finished messages' records are kept, in whole hours; default 7 days
 * @param indexedHeaders up to 8 headers by whose values messages can be found
 * @param indexMessageIds whether a message can be found by id for as long as its record is kept
 * @param silenceAlarm the time without a new message that raises an alarm; default none
 * @param keptHeaders up to 8 headers whose values are kept with messages' records, as columns of
 *     the message browser
 * @param keepOriginal whether the payload as it was ingested is kept beside the one that the stages
 *     leave; a new interface that keeps payloads does so by default
 * @param managedBy the program that needs this interface, or empty; {@code ordo apply --prune}
 *     leaves such an interface alone; at most 255 bytes
 * @param specified the optional settings that an update sends even if they have their default
 * @param keepIds how long the id of a finished message is known, in whole hours up to {@code
 *     keepRecords}; default 24 hours
 * @param breakerFailures the failing messages at which the circuit breaker opens, from 2 to 20;
 *     default 5, and off if it is set to zero
 */
public record InterfaceConfig(
    List<StageConfig> stages,
    List<DestinationConfig> destinations,
    int window,
    long backlog,
    int dedupMessages,
    boolean paused,
    boolean draining,
    int payloadBytesMax,
    int deadLettersMax,
    long deadLetterBytesMax,
    FailurePolicy onFailure,
    int haltAfterFailures,
    boolean holdKey,
    Duration keepPayload,
    Duration keepRecords,
    List<String> indexedHeaders,
    boolean indexMessageIds,
    Duration silenceAlarm,
    List<String> keptHeaders,
    boolean keepOriginal,
    String managedBy,
    Set<OptionalSetting> specified,
    Duration keepIds,
    int breakerFailures) {
  /** Copies the collections. Null stands for empty in managedBy, specified and keepIds. */
  public InterfaceConfig {
    stages = List.copyOf(stages);
    destinations = List.copyOf(destinations);
    indexedHeaders = List.copyOf(indexedHeaders);
    keptHeaders = List.copyOf(keptHeaders);
    managedBy = Objects.requireNonNullElse(managedBy, "");
    specified = specified == null ? Set.of() : Set.copyOf(specified);
    keepIds = Objects.requireNonNullElse(keepIds, Duration.ZERO);
  }

  /** Returns a configuration without stages and with one destination. */
  public static InterfaceConfig defaults() {
    return builder().build();
  }

  /** Returns a builder with default settings. */
  public static Builder builder() {
    return new Builder();
  }

  /** Returns a builder with these settings. */
  public Builder toBuilder() {
    Builder builder = new Builder();
    builder.stages.addAll(stages);
    builder.destinations.addAll(destinations);
    builder.window = window;
    builder.backlog = backlog;
    builder.dedupMessages = dedupMessages;
    builder.paused = paused;
    builder.draining = draining;
    builder.payloadBytesMax = payloadBytesMax;
    builder.deadLettersMax = deadLettersMax;
    builder.deadLetterBytesMax = deadLetterBytesMax;
    builder.onFailure = onFailure;
    builder.haltAfterFailures = haltAfterFailures;
    builder.holdKey = holdKey;
    builder.keepPayload = keepPayload;
    builder.keepRecords = keepRecords;
    builder.indexedHeaders.addAll(indexedHeaders);
    builder.indexMessageIds = indexMessageIds;
    builder.silenceAlarm = silenceAlarm;
    builder.keptHeaders = keptHeaders;
    builder.keepOriginal = keepOriginal;
    builder.managedBy = managedBy;
    builder.keepIds = keepIds;
    builder.breakerFailures = breakerFailures;
    builder.specified.addAll(specified);
    return builder;
  }

  /** Compares the values of the settings, whether or not they are {@link #specified}. */
  @Override
  public boolean equals(Object other) {
    return other instanceof InterfaceConfig that && values().equals(that.values());
  }

  @Override
  public int hashCode() {
    return values().hashCode();
  }

  private List<Object> values() {
    return Arrays.asList(
        stages,
        destinations,
        window,
        backlog,
        dedupMessages,
        paused,
        draining,
        payloadBytesMax,
        deadLettersMax,
        deadLetterBytesMax,
        onFailure,
        haltAfterFailures,
        holdKey,
        keepPayload,
        keepRecords,
        indexedHeaders,
        indexMessageIds,
        silenceAlarm,
        keptHeaders,
        keepOriginal,
        managedBy,
        keepIds,
        breakerFailures);
  }

  /** Builds an {@link InterfaceConfig}, which describes the settings. */
  public static final class Builder {
    private static final int SAFE_BREAKER_FAILURES = 5;
    private static final Duration SAFE_RETENTION = Duration.ofDays(7);

    /** The settings whose methods override {@link #safe}. */
    private enum Given {
      BREAKER_FAILURES,
      HOLD_KEY,
      KEEP_PAYLOAD,
      KEEP_ORIGINAL,
      KEEP_RECORDS
    }

    private final List<StageConfig> stages = new ArrayList<>();
    private final List<DestinationConfig> destinations = new ArrayList<>();
    private int window;
    private long backlog;
    private int dedupMessages;
    private boolean paused;
    private boolean draining;
    private int payloadBytesMax;
    private int deadLettersMax;
    private long deadLetterBytesMax;
    private FailurePolicy onFailure = FailurePolicy.skip();
    private int haltAfterFailures;
    private boolean holdKey;
    private Duration keepPayload = Duration.ofDays(1);
    private Duration keepRecords = Duration.ZERO;
    private final List<String> indexedHeaders = new ArrayList<>();
    private boolean indexMessageIds;
    private Duration silenceAlarm = Duration.ZERO;
    private List<String> keptHeaders = List.of();
    private boolean keepOriginal;
    private String managedBy = "";
    private Duration keepIds = Duration.ZERO;
    private int breakerFailures;
    private boolean safe;
    private final Set<Given> given = EnumSet.noneOf(Given.class);
    private final Set<OptionalSetting> specified = EnumSet.noneOf(OptionalSetting.class);

    private Builder() {}

    /**
     * Adds the settings of {@code ordo interface create --safe}: the circuit breaker, key holds in
     * stages and at every destination, and payloads and originals kept for seven days. Other calls
     * override it, in any order. It never shortens a retention, or replaces a policy that holds or
     * halts.
     */
    public Builder safe() {
      safe = true;
      return this;
    }

    /** Sets {@link InterfaceConfig#breakerFailures()}. Without this call, an update keeps it. */
    public Builder breakerFailures(int breakerFailures) {
      this.breakerFailures = breakerFailures;
      specified.add(OptionalSetting.BREAKER_FAILURES);
      given.add(Given.BREAKER_FAILURES);
      return this;
    }

    /** Replaces the stages with the named ones, which get default settings. */
    public Builder stages(String... names) {
      return stages(Arrays.stream(names).map(name -> StageConfig.named(name).build()).toList());
    }

    /** Replaces the stages. */
    public Builder stages(List<StageConfig> stages) {
      this.stages.clear();
      this.stages.addAll(stages);
      return this;
    }

    /** Appends a stage, or replaces the one with the same name. */
    public Builder stage(StageConfig stage) {
      stages.replaceAll(old -> old.name().equals(stage.name()) ? stage : old);
      if (!stages.contains(stage)) {
        stages.add(stage);
      }
      return this;
    }

    /** Replaces the destinations with the named ones, which get default settings. */
    public Builder destinations(String... names) {
      return destinations(
          Arrays.stream(names).map(name -> DestinationConfig.named(name).build()).toList());
    }

    /** Replaces the destinations. */
    public Builder destinations(List<DestinationConfig> destinations) {
      this.destinations.clear();
      this.destinations.addAll(destinations);
      return this;
    }

    /** Appends a destination, or replaces the one with the same name. */
    public Builder destination(DestinationConfig destination) {
      destinations.replaceAll(old -> old.name().equals(destination.name()) ? destination : old);
      if (!destinations.contains(destination)) {
        destinations.add(destination);
      }
      return this;
    }

    /** Sets {@link InterfaceConfig#indexedHeaders()}. */
    public Builder indexedHeaders(String... names) {
      indexedHeaders.clear();
      indexedHeaders.addAll(List.of(names));
      return this;
    }

    /** Sets {@link InterfaceConfig#keptHeaders()}. Without this call, an update keeps them. */
    public Builder keptHeaders(String... names) {
      keptHeaders = List.of(names);
      specified.add(OptionalSetting.KEPT_HEADERS);
      return this;
    }

    /** Sets {@link InterfaceConfig#keepOriginal()}. Without this call, an update keeps it. */
    public Builder keepOriginal(boolean keepOriginal) {
      this.keepOriginal = keepOriginal;
      specified.add(OptionalSetting.KEEP_ORIGINAL);
      given.add(Given.KEEP_ORIGINAL);
      return this;
    }

    /** Sets {@link InterfaceConfig#managedBy()}. Without this call, an update keeps it. */
    public Builder managedBy(String managedBy) {
      this.managedBy = Objects.requireNonNull(managedBy, "managedBy");
      specified.add(OptionalSetting.MANAGED_BY);
      return this;
    }

    /** Sets {@link InterfaceConfig#keepIds()}. Without this call, an update keeps it. */
    public Builder keepIds(Duration keepIds) {
      this.keepIds = Objects.requireNonNull(keepIds, "keepIds");
      specified.add(OptionalSetting.KEEP_IDS);
      return this;
    }

    /** Sets {@link InterfaceConfig#window()}. */
    public Builder window(int window) {
      this.window = window;
      return this;
    }

    /** Sets {@link InterfaceConfig#backlog()}. */
    public Builder backlog(long backlog) {
      this.backlog = backlog;
      return this;
    }

    /** Sets {@link InterfaceConfig#dedupMessages()}. */
    public Builder dedupMessages(int dedupMessages) {
      this.dedupMessages = dedupMessages;
      return this;
    }

    /** Sets {@link InterfaceConfig#paused()}. */
    public Builder paused(boolean paused) {
      this.paused = paused;
      return this;
    }

    /** Sets {@link InterfaceConfig#draining()}. */
    public Builder draining(boolean draining) {
      this.draining = draining;
      return this;
    }

    /** Sets {@link InterfaceConfig#payloadBytesMax()}. */
    public Builder payloadBytesMax(int payloadBytesMax) {
      this.payloadBytesMax = payloadBytesMax;
      return this;
    }

    /** Sets {@link InterfaceConfig#deadLettersMax()}. */
    public Builder deadLettersMax(int deadLettersMax) {
      this.deadLettersMax = deadLettersMax;
      return this;
    }

    /** Sets {@link InterfaceConfig#deadLetterBytesMax()}. */
    public Builder deadLetterBytesMax(long deadLetterBytesMax) {
      this.deadLetterBytesMax = deadLetterBytesMax;
      return this;
    }

    /** Sets {@link InterfaceConfig#onFailure()}. */
    public Builder onFailure(FailurePolicy onFailure) {
      this.onFailure = Objects.requireNonNull(onFailure, "onFailure");
      return this;
    }

    /** Sets {@link InterfaceConfig#haltAfterFailures()}. */
    public Builder haltAfterFailures(int haltAfterFailures) {
      this.haltAfterFailures = haltAfterFailures;
      return this;
    }

    /** Sets {@link InterfaceConfig#holdKey()}. */
    public Builder holdKey(boolean holdKey) {
      this.holdKey = holdKey;
      given.add(Given.HOLD_KEY);
      return this;
    }

    /** Sets {@link InterfaceConfig#keepPayload()}. */
    public Builder keepPayload(Duration keepPayload) {
      this.keepPayload = Objects.requireNonNull(keepPayload, "keepPayload");
      given.add(Given.KEEP_PAYLOAD);
      return this;
    }

    /** Sets {@link InterfaceConfig#keepRecords()}. */
    public Builder keepRecords(Duration keepRecords) {
      this.keepRecords = Objects.requireNonNull(keepRecords, "keepRecords");
      given.add(Given.KEEP_RECORDS);
      return this;
    }

    /** Sets {@link InterfaceConfig#indexMessageIds()}. */
    public Builder indexMessageIds(boolean indexMessageIds) {
      this.indexMessageIds = indexMessageIds;
      return this;
    }

    /** Sets {@link InterfaceConfig#silenceAlarm()}. */
    public Builder silenceAlarm(Duration silenceAlarm) {
      this.silenceAlarm = Objects.requireNonNull(silenceAlarm, "silenceAlarm");
      return this;
    }

    /** Returns the configuration. */
    public InterfaceConfig build() {
      return safe ? withPreset() : withoutPreset();
    }

    private InterfaceConfig withPreset() {
      Builder result = withoutPreset().toBuilder();
      if (!given.contains(Given.BREAKER_FAILURES) && breakerFailures == 0) {
        result.breakerFailures(SAFE_BREAKER_FAILURES);
      }
      // For a message with a key, holdKey would take the place of a policy that holds or halts.
      if (!given.contains(Given.HOLD_KEY) && onFailure.action() == FailurePolicy.Action.SKIP) {
        result.holdKey(true);
      }
      if (destinations.isEmpty()) {
        result.destinations("default");
      }
      result.destinations.replaceAll(DestinationConfig::holdingKeysByDefault);
      if (!given.contains(Given.KEEP_ORIGINAL)) {
        result.keepOriginal(true);
      }
      // Payloads cannot outlive their records.
      boolean hasRecords = given.contains(Given.KEEP_RECORDS) && !keepRecords.isZero();
      if (!given.contains(Given.KEEP_PAYLOAD)) {
        boolean isShorter = hasRecords && keepRecords.compareTo(SAFE_RETENTION) < 0;
        result.keepPayload(longer(keepPayload, isShorter ? keepRecords : SAFE_RETENTION));
      }
      if (!hasRecords) {
        Duration records = keepRecords.isZero() ? SAFE_RETENTION : keepRecords;
        result.keepRecords(longer(records, result.keepPayload));
      }
      return result.build();
    }

    private static Duration longer(Duration one, Duration other) {
      return one.compareTo(other) < 0 ? other : one;
    }

    private InterfaceConfig withoutPreset() {
      return new InterfaceConfig(
          stages,
          destinations,
          window,
          backlog,
          dedupMessages,
          paused,
          draining,
          payloadBytesMax,
          deadLettersMax,
          deadLetterBytesMax,
          onFailure,
          haltAfterFailures,
          holdKey,
          keepPayload,
          keepRecords,
          indexedHeaders,
          indexMessageIds,
          silenceAlarm,
          keptHeaders,
          keepOriginal,
          managedBy,
          specified,
          keepIds,
          breakerFailures);
    }
  }
}
