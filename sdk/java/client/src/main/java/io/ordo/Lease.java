package io.ordo;

import java.util.concurrent.TimeUnit;
import java.util.function.LongSupplier;

/**
 * The time for which a consumer may act on its grants, counted from when it sent the last heartbeat
 * that was echoed.
 *
 * <p>Java has no clock that is monotonic and includes system suspend, so an age is the larger one
 * of the monotonic and the wall clock. A wall clock that jumps forward aborts deliveries
 * needlessly, which is safe.
 */
final class Lease {
  private static final long BEGIN_WITHIN = TimeUnit.SECONDS.toNanos(3);

  /** The protocol's 5 s, less the time to notice it and to run the callbacks. */
  private static final long ABORT_AFTER = TimeUnit.MILLISECONDS.toNanos(4_600);

  /** One moment on both clocks. */
  record Stamp(long nanos, long wallMillis) {}

  private final LongSupplier nanos;
  private final LongSupplier wallMillis;
  private volatile Stamp confirmed;

  Lease(LongSupplier nanos, LongSupplier wallMillis) {
    this.nanos = nanos;
    this.wallMillis = wallMillis;
  }

  Stamp now() {
    return new Stamp(nanos.getAsLong(), wallMillis.getAsLong());
  }

  /** Returns null before the first echo. */
  Stamp confirmed() {
    return confirmed;
  }

  void confirm(Stamp sent) {
    confirmed = sent;
  }

  boolean mayBegin(Stamp since) {
    return since != null && age(since) < BEGIN_WITHIN;
  }

  boolean mustAbort(Stamp since) {
    return age(since) >= ABORT_AFTER;
  }

  private long age(Stamp since) {
    return Math.max(
        nanos.getAsLong() - since.nanos,
        TimeUnit.MILLISECONDS.toNanos(wallMillis.getAsLong() - since.wallMillis));
  }
}
