package io.ordo;

import java.time.Duration;
import java.util.Map;
import java.util.UUID;
import ordo.v1.Work.WorkAssignment;

/** A message handed to a worker for one stage. */
public final class Assignment implements Contents {
  private final WorkAssignment wire;
  private final Runnable extend;

  Assignment(WorkAssignment wire, Runnable extend) {
    this.wire = wire;
    this.extend = extend;
  }

  /** Returns the interface's name. */
  public String interfaceName() {
    return wire.getInterface();
  }

  /** Returns the interface's UUID. */
  public UUID interfaceId() {
    return Wire.uuid(wire.getInterfaceId());
  }

  /** Returns the incarnation in which the message was accepted or last edited. */
  public int incarnation() {
    return wire.getIncarnation();
  }

  /** Returns the message's number on its interface. */
  public long sequence() {
    return wire.getSequence();
  }

  /** Returns the message's first sequence, which its redrives and resends share. */
  public long origin() {
    return wire.getOrigin();
  }

  /** Returns how often an operator has edited the message. */
  public int edits() {
    return wire.getEdits();
  }

  /** Returns the stage to work on. */
  public String stage() {
    return wire.getStage();
  }

  /** Returns the message's turn, which is opaque. */
  public long turn() {
    return Integer.toUnsignedLong(wire.getTurn());
  }

  /** Returns the number of failed attempts at this stage. */
  public int attempts() {
    return wire.getAttempts();
  }

  /**
   * Returns true if retries fail the message only once another has passed the stage. It is false
   * below feature level 10, and without the circuit breaker.
   */
  public boolean needsEvidence() {
    return wire.getNeedsEvidence();
  }

  /** Returns how often this stage has deferred the message. */
  public int deferrals() {
    return wire.getDeferrals();
  }

  /** Returns the state that the last {@linkplain Outcome#defer deferral} left, or nothing. */
  public byte[] deferState() {
    return wire.getDeferState().toByteArray();
  }

  /**
   * Returns the id that the producer chose, or a new id after a redrive at the tail. Deduplicate
   * side effects by {@link #idempotencyKey} instead.
   */
  public UUID messageId() {
    return Wire.uuid(wire.getMessageId());
  }

  /**
   * Returns the key with which other systems can deduplicate this stage's side effects. It stays
   * the same across retries, redrives and restores.
   */
  public UUID idempotencyKey() {
    return Wire.uuid(wire.getIdempotencyKey());
  }

  /** Returns the length of the lease, which the worker extends by itself. */
  public Duration lease() {
    return Duration.ofMillis(Integer.toUnsignedLong(wire.getLeaseMs()));
  }

  /**
   * Restarts the lease and the {@linkplain Worker.Builder#extendMax time limit}, for a long handler
   * that makes progress.
   */
  public void extend() {
    extend.run();
  }

  @Override
  public byte[] payload() {
    return wire.getPayload().toByteArray();
  }

  @Override
  public int payloadSize() {
    return wire.getPayload().size();
  }

  @Override
  public byte[] key() {
    return wire.getKey().toByteArray();
  }

  @Override
  public Map<String, String> headers() {
    return Wire.headers(wire.getHeadersList());
  }

  @Override
  public String toString() {
    return "Assignment["
        + interfaceName()
        + ", sequence "
        + sequence()
        + ", stage "
        + stage()
        + "]";
  }
}
