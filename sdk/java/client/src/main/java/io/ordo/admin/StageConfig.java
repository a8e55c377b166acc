package io.ordo.admin;

import java.time.Duration;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;

/**
 * The settings of a stage. Zero selects the default.
 *
 * @param name the name to which workers subscribe
 * @param maxAttempts the attempts after which a message fails; default 3
 * @param maxLosses the losses after which a message fails; default 3
 * @param lease the time within which a worker must report or extend its lease; default 30 s
 * @param backoff the first pause after a retry, which doubles each time; default 1 s
 * @param backoffMax the longest pause after a retry; default 60 s
 * @param workMax how long one worker may have a message despite extensions; default unlimited
 * @param deadline how long a message may be deferred; default and maximum 30 days
 * @param pauseMax the longest pause between probes of a suspended stage; default 5 minutes
 * @param chained whether a worker that also has the stage before may run this one at once, on a
 *     result that is not committed yet; not for the first stage or one with side effects
 * @param onReject what a worker's rejection leads to; default {@link OnReject#FAIL}
 * @param specified the optional settings that an update sends even if they have their default
 */
public record StageConfig(
    String name,
    int maxAttempts,
    int maxLosses,
    Duration lease,
    Duration backoff,
    Duration backoffMax,
    Duration workMax,
    Duration deadline,
    Duration pauseMax,
    boolean chained,
    OnReject onReject,
    Set<OptionalSetting> specified) {
  /** Copies the set. Null stands for an empty set, and for {@link OnReject#FAIL}. */
  public StageConfig {
    onReject = Objects.requireNonNullElse(onReject, OnReject.FAIL);
    specified = specified == null ? Set.of() : Set.copyOf(specified);
  }

  /** Returns a builder for a stage with default settings. */
  public static Builder named(String name) {
    return new Builder(name);
  }

  /** Returns a builder with these settings. */
  public Builder toBuilder() {
    Builder builder = new Builder(name);
    builder.maxAttempts = maxAttempts;
    builder.maxLosses = maxLosses;
    builder.lease = lease;
    builder.backoff = backoff;
    builder.backoffMax = backoffMax;
    builder.workMax = workMax;
    builder.deadline = deadline;
    builder.pauseMax = pauseMax;
    builder.chained = chained;
    builder.onReject = onReject;
    builder.specified.addAll(specified);
    return builder;
  }

  /** Compares the values of the settings, whether or not they are {@link #specified}. */
  @Override
  public boolean equals(Object other) {
    return other instanceof StageConfig that && values().equals(that.values());
  }

  @Override
  public int hashCode() {
    return values().hashCode();
  }

  private List<Object> values() {
    return Arrays.asList(
        name,
        maxAttempts,
        maxLosses,
        lease,
        backoff,
        backoffMax,
        workMax,
        deadline,
        pauseMax,
        chained,
        onReject);
  }

  /** Builds a {@link StageConfig}, which describes the settings. */
  public static final class Builder {
    private final String name;
    private int maxAttempts;
    private int maxLosses;
    private Duration lease = Duration.ZERO;
    private Duration backoff = Duration.ZERO;
    private Duration backoffMax = Duration.ZERO;
    private Duration workMax = Duration.ZERO;
    private Duration deadline = Duration.ZERO;
    private Duration pauseMax = Duration.ZERO;
    private boolean chained;
    private OnReject onReject = OnReject.FAIL;
    private final Set<OptionalSetting> specified = EnumSet.noneOf(OptionalSetting.class);

    private Builder(String name) {
      this.name = Objects.requireNonNull(name, "name");
    }

    /** Sets {@link StageConfig#maxAttempts()}. */
    public Builder maxAttempts(int maxAttempts) {
      this.maxAttempts = maxAttempts;
      return this;
    }

    /** Sets {@link StageConfig#maxLosses()}. */
    public Builder maxLosses(int maxLosses) {
      this.maxLosses = maxLosses;
      return this;
    }

    /** Sets {@link StageConfig#lease()}. */
    public Builder lease(Duration lease) {
      this.lease = Objects.requireNonNull(lease, "lease");
      return this;
    }

    /** Sets {@link StageConfig#backoff()}. */
    public Builder backoff(Duration backoff) {
      this.backoff = Objects.requireNonNull(backoff, "backoff");
      return this;
    }

    /** Sets {@link StageConfig#backoffMax()}. */
    public Builder backoffMax(Duration backoffMax) {
      this.backoffMax = Objects.requireNonNull(backoffMax, "backoffMax");
      return this;
    }

    /** Sets {@link StageConfig#workMax()}. */
    public Builder workMax(Duration workMax) {
      this.workMax = Objects.requireNonNull(workMax, "workMax");
      return this;
    }

    /** Sets {@link StageConfig#deadline()}. */
    public Builder deadline(Duration deadline) {
      this.deadline = Objects.requireNonNull(deadline, "deadline");
      return this;
    }

    /** Sets {@link StageConfig#pauseMax()}. */
    public Builder pauseMax(Duration pauseMax) {
      this.pauseMax = Objects.requireNonNull(pauseMax, "pauseMax");
      return this;
    }

    /** Sets {@link StageConfig#chained()}. Without this call, an update keeps the value. */
    public Builder chained(boolean chained) {
      this.chained = chained;
      specified.add(OptionalSetting.CHAINED);
      return this;
    }

    /** Sets {@link StageConfig#onReject()}. Without this call, an update keeps the value. */
    public Builder onReject(OnReject onReject) {
      this.onReject = Objects.requireNonNull(onReject, "onReject");
      specified.add(OptionalSetting.ON_REJECT);
      return this;
    }

    /** Returns the configuration. */
    public StageConfig build() {
      return new StageConfig(
          name,
          maxAttempts,
          maxLosses,
          lease,
          backoff,
          backoffMax,
          workMax,
          deadline,
          pauseMax,
          chained,
          onReject,
          specified);
    }
  }
}
