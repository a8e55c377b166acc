package io.ordo;

import static java.util.Objects.requireNonNull;

import java.util.UUID;
import ordo.v1.DeliveryOuterClass;

/**
 * Names one delivery permanently. A receiver that stores it with its own data can discard repeats.
 * Compare sequences only if the interface id and the incarnation are equal.
 */
public record Position(UUID interfaceId, int incarnation, long sequence) {
  /** Checks the fields. */
  public Position {
    requireNonNull(interfaceId, "interfaceId");
    Settings.range("incarnation", incarnation, 1, Integer.MAX_VALUE);
    if (sequence < 0) {
      throw new IllegalArgumentException("sequence is " + sequence + "; it must not be negative");
    }
  }

  /**
   * Returns true if {@code other} is this delivery or an earlier one of the same interface and
   * incarnation.
   */
  public boolean includes(Position other) {
    return sameHistory(other) && other.sequence <= sequence;
  }

  boolean sameHistory(Position other) {
    return incarnation == other.incarnation && interfaceId.equals(other.interfaceId);
  }

  DeliveryOuterClass.Position.Builder toWire() {
    return DeliveryOuterClass.Position.newBuilder()
        .setInterfaceId(Wire.bytes(interfaceId))
        .setIncarnation(incarnation)
        .setSequence(sequence);
  }

  Position at(long other) {
    return new Position(interfaceId, incarnation, other);
  }
}
