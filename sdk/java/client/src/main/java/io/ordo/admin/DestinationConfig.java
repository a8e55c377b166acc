package io.ordo.admin;

import java.util.Arrays;
import java.util.EnumSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;

/**
 * The settings of a destination. Zero selects the default.
 *
 * @param name the name to which consumers subscribe
 * @param maxAttempts the attempts after which a delivery counts as rejected; default 3
 * @param maxInFlight the limit of unacknowledged deliveries; default 1,000
 * @param onFailure what a rejected message does to later ones; default skip
 * @param maxLosses the lost consumers after which a delivery counts as rejected; default 3, and
 *     never if it is set to zero
 * @param haltAfterFailures the rejections in a row that hold the destination; default never
 * @param onReject what the receiver's rejection leads to; default {@link OnReject#FAIL}
 * @param specified the optional settings that an update sends even if they have their default
 */
public record DestinationConfig(
    String name,
    int maxAttempts,
    int maxInFlight,
    FailurePolicy onFailure,
    int maxLosses,
    int haltAfterFailures,
    OnReject onReject,
    Set<OptionalSetting> specified) {
  /** Equal to {@code skip()}. Only its identity tells that nobody has chosen it. */
  private static final FailurePolicy DEFAULT_POLICY = FailurePolicy.skip();

  /** Copies the set. Null stands for an empty set, and for {@link OnReject#FAIL}. */
  public DestinationConfig {
    onReject = Objects.requireNonNullElse(onReject, OnReject.FAIL);
    specified = specified == null ? Set.of() : Set.copyOf(specified);
  }

  /** Returns a builder for a destination with default settings. */
  public static Builder named(String name) {
    return new Builder(name);
  }

  /** Returns a builder with these settings. */
  public Builder toBuilder() {
    Builder builder = new Builder(name);
    builder.maxAttempts = maxAttempts;
    builder.maxInFlight = maxInFlight;
    builder.onFailure = onFailure;
    builder.maxLosses = maxLosses;
    builder.haltAfterFailures = haltAfterFailures;
    builder.onReject = onReject;
    builder.specified.addAll(specified);
    return builder;
  }

  /** Compares the values of the settings, whether or not they are {@link #specified}. */
  @Override
  public boolean equals(Object other) {
    return other instanceof DestinationConfig that && values().equals(that.values());
  }

  @Override
  public int hashCode() {
    return values().hashCode();
  }

  private List<Object> values() {
    return Arrays.asList(
        name, maxAttempts, maxInFlight, onFailure, maxLosses, haltAfterFailures, onReject);
  }

  @SuppressWarnings("ReferenceEquality")
  DestinationConfig holdingKeysByDefault() {
    boolean isChosen = onFailure != DEFAULT_POLICY;
    return isChosen ? this : toBuilder().onFailure(FailurePolicy.holdKey()).build();
  }

  /** Builds a {@link DestinationConfig}, which describes the settings. */
  public static final class Builder {
    private final String name;
    private int maxAttempts;
    private int maxInFlight;
    private FailurePolicy onFailure = DEFAULT_POLICY;
    private int maxLosses;
    private int haltAfterFailures;
    private OnReject onReject = OnReject.FAIL;
    private final Set<OptionalSetting> specified = EnumSet.noneOf(OptionalSetting.class);

    private Builder(String name) {
      this.name = Objects.requireNonNull(name, "name");
    }

    /** Sets {@link DestinationConfig#maxAttempts()}. */
    public Builder maxAttempts(int maxAttempts) {
      this.maxAttempts = maxAttempts;
      return this;
    }

    /** Sets {@link DestinationConfig#maxInFlight()}. */
    public Builder maxInFlight(int maxInFlight) {
      this.maxInFlight = maxInFlight;
      return this;
    }

    /** Sets {@link DestinationConfig#onFailure()}. */
    public Builder onFailure(FailurePolicy onFailure) {
      this.onFailure = Objects.requireNonNull(onFailure, "onFailure");
      return this;
    }

    /** Sets {@link DestinationConfig#maxLosses()}. Without this call, an update keeps it. */
    public Builder maxLosses(int maxLosses) {
      this.maxLosses = maxLosses;
      specified.add(OptionalSetting.MAX_LOSSES);
      return this;
    }

    /** Sets {@link DestinationConfig#haltAfterFailures()}. */
    public Builder haltAfterFailures(int haltAfterFailures) {
      this.haltAfterFailures = haltAfterFailures;
      return this;
    }

    /** Sets {@link DestinationConfig#onReject()}. Without this call, an update keeps the value. */
    public Builder onReject(OnReject onReject) {
      this.onReject = Objects.requireNonNull(onReject, "onReject");
      specified.add(OptionalSetting.ON_REJECT);
      return this;
    }

    /** Returns the configuration. */
    public DestinationConfig build() {
      return new DestinationConfig(
          name,
          maxAttempts,
          maxInFlight,
          onFailure,
          maxLosses,
          haltAfterFailures,
          onReject,
          specified);
    }
  }
}
