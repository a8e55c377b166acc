package io.ordo.admin;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.UUID;

/**
 * An interface's configuration and state.
 *
 * @param name the name
 * @param id the UUID, which is never reused
 * @param incarnation 1 until the first restore, and higher after each one
 * @param configVersion the version to name in an update
 * @param config the configuration, with defaults filled in
 * @param lastSequence the sequence of the last accepted message
 * @param watermark the last released sequence
 * @param destinations the state of each destination
 * @param deadLetters the number of dead letters
 * @param failed the number of sequences that have failed
 * @param filtered the number of sequences that were filtered
 * @param heldKeys the number of keys that are held after failures in stages
 * @param suspensions the stages that are suspended
 * @param quarantine the broken invariant, if the interface is quarantined
 * @param ingestHeld whether ingest is held since a restore
 * @param deliveryHeld whether stage work and delivery are held since a restore
 * @param lastAccepted when it last accepted a message
 * @param lastDelivered when a destination last acknowledged one
 * @param silentFor the time without a message while the silence alarm is raised; otherwise zero
 * @param firstSequence the sequence of the first message; until there is one, the last sequence,
 *     the watermark and the checkpoints are one less
 * @param forwarding whether it is switched back, so that its new messages belong to another system
 * @param firstSequencePending whether it accepts nothing until its first sequence is set
 */
public record InterfaceInfo(
    String name,
    UUID id,
    int incarnation,
    long configVersion,
    InterfaceConfig config,
    long lastSequence,
    long watermark,
    List<DestinationState> destinations,
    long deadLetters,
    long failed,
    long filtered,
    long heldKeys,
    List<Suspension> suspensions,
    Optional<String> quarantine,
    boolean ingestHeld,
    boolean deliveryHeld,
    Optional<Instant> lastAccepted,
    Optional<Instant> lastDelivered,
    Duration silentFor,
    long firstSequence,
    boolean forwarding,
    boolean firstSequencePending) {
  /** Copies the lists. */
  public InterfaceInfo {
    destinations = List.copyOf(destinations);
    suspensions = List.copyOf(suspensions);
  }

  /**
   * Returns the state of one destination.
   *
   * @throws IllegalArgumentException if the interface has no such destination
   */
  public DestinationState destination(String destination) {
    for (DestinationState state : destinations) {
      if (state.name().equals(destination)) {
        return state;
      }
    }
    throw new IllegalArgumentException(
        "interface \""
            + name
            + "\" has no destination \""
            + destination
            + "\"; it has "
            + destinations.stream().map(DestinationState::name).toList());
  }

  /**
   * A stage that pauses during an outage.
   *
   * @param stage the name of the stage
   * @param since when the outage began
   * @param retryIn the time until the next probe
   * @param reason as a worker gave it
   */
  public record Suspension(String stage, Instant since, Duration retryIn, String reason) {}
}
