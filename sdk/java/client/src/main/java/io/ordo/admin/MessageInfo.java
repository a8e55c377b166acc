package io.ordo.admin;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.UUID;

/**
 * A message's state and history.
 *
 * @param interfaceName the interface
 * @param sequence the sequence
 * @param messageId the id
 * @param origin the first sequence of the message, shared by its redrives and resends
 * @param status the state
 * @param released whether its outcome and all earlier ones are final
 * @param stage the stage that it is in or failed in, or empty
 * @param worker the worker that has it now, or empty
 * @param attempts failed tries in its stage
 * @param losses losses in its stage
 * @param retryIn the time until its stage runs again; zero unless it is waiting for that
 * @param payloadBytes the size of the payload
 * @param attributes key and headers; empty without the role {@code reader}
 * @param events its history, oldest first
 */
public record MessageInfo(
    String interfaceName,
    long sequence,
    UUID messageId,
    long origin,
    Status status,
    boolean released,
    String stage,
    String worker,
    int attempts,
    int losses,
    Duration retryIn,
    long payloadBytes,
    Optional<Attributes> attributes,
    List<MessageEvent> events) {
  /** Copies the lists. */
  public MessageInfo {
    events = List.copyOf(events);
  }

  /** The states of a message. */
  public enum Status {
    /** It is in a stage. */
    PENDING,
    /** It has passed its stages, and waits for its release or acknowledgment. */
    READY,
    /** It failed in a stage. */
    FAILED,
    /** A stage filtered it. */
    FILTERED,
    /** It is done for every destination. */
    DELIVERED,
    /** Its skip marker was acknowledged. */
    SKIPPED,
    /** An operator canceled it. */
    CANCELLED,
    /** It is set aside because its key is held. */
    PARKED,
    /** A value that this client does not know, from a newer server. */
    UNKNOWN
  }
}
