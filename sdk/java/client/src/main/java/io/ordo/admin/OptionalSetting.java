package io.ordo.admin;

/**
 * A setting that an update leaves as it is unless the program has set it. Every new setting is of
 * this kind, so that a program cannot clear one that it does not know.
 */
public enum OptionalSetting {
  /** {@link StageConfig#chained()}. */
  CHAINED,
  /** {@link InterfaceConfig#keptHeaders()}. */
  KEPT_HEADERS,
  /** {@link InterfaceConfig#keepOriginal()}. */
  KEEP_ORIGINAL,
  /** {@link InterfaceConfig#managedBy()}. */
  MANAGED_BY,
  /** {@link InterfaceConfig#keepIds()}. */
  KEEP_IDS,
  /** {@link InterfaceConfig#breakerFailures()}. */
  BREAKER_FAILURES,
  /** {@link StageConfig#onReject()} and {@link DestinationConfig#onReject()}. */
  ON_REJECT,
  /** {@link DestinationConfig#maxLosses()}. */
  MAX_LOSSES
}
