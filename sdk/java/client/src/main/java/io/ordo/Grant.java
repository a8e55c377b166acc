package io.ordo;

import java.util.UUID;
import java.util.concurrent.Executor;

/**
 * One uninterrupted period in which this consumer alone may serve a destination. It lasts through
 * reconnects and higher epochs, and once lost it stays lost.
 */
public final class Grant {
  final AbortSignal lost;
  private final Lease lease;
  private volatile long epoch;
  private volatile Position checkpoint;

  /**
   * The lease when the stream ended. Heartbeats of a new stream do not count until it has confirmed
   * this grant.
   */
  private volatile Lease.Stamp frozen;

  Grant(Lease lease, Executor callbacks, long epoch, Position checkpoint) {
    this.lease = lease;
    this.epoch = epoch;
    this.checkpoint = checkpoint;
    lost = new AbortSignal(callbacks);
  }

  /** Returns the latest epoch: the fencing token. */
  public long epoch() {
    return epoch;
  }

  /** Returns the destination's checkpoint at the start of the latest epoch. */
  public long checkpoint() {
    return checkpoint.sequence();
  }

  /** Returns the interface's UUID. */
  public UUID interfaceId() {
    return checkpoint.interfaceId();
  }

  /** Returns the cluster's incarnation. */
  public int incarnation() {
    return checkpoint.incarnation();
  }

  /**
   * Returns true if the cluster has confirmed the grant within 3 s. Check it right before writing
   * to the receiver.
   */
  public boolean mayBegin() {
    return lease.mayBegin(confirmed()) && !lost.isAborted();
  }

  /** Returns true once the grant is lost or returned. */
  public boolean isLost() {
    return lost.isAborted() || lease.mustAbort(confirmed());
  }

  /**
   * Runs a callback on a pool thread when the grant is lost or about to be returned, or at once if
   * it is lost. Unless this process is paused, that is at least a second before another consumer
   * can get the grant.
   */
  public void onLost(Runnable callback) {
    lost.onAbort(callback);
  }

  Lease.Stamp confirmed() {
    // Read in this order, so that a heartbeat of a later stream is never mistaken for this grant's.
    Lease.Stamp latest = lease.confirmed();
    Lease.Stamp stamp = frozen;
    return stamp != null ? stamp : latest;
  }

  void freeze() {
    frozen = confirmed();
  }

  void renew(long epoch, Position checkpoint) {
    this.epoch = epoch;
    this.checkpoint = checkpoint;
    frozen = null;
  }

  void lose() {
    freeze();
    lost.abort();
  }

  @Override
  public String toString() {
    return "Grant[epoch " + epoch + (isLost() ? ", lost]" : "]");
  }
}
