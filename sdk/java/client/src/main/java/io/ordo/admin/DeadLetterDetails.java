package io.ordo.admin;

import io.ordo.Contents;
import java.util.List;
import java.util.Optional;

/**
 * A dead letter with its contents and history.
 *
 * @param deadLetter the dead letter
 * @param contents payload, key and headers; empty without the role {@code reader}
 * @param events its history, oldest first
 */
public record DeadLetterDetails(
    DeadLetter deadLetter, Optional<Contents> contents, List<MessageEvent> events) {
  /** Copies the lists. */
  public DeadLetterDetails {
    events = List.copyOf(events);
  }
}
