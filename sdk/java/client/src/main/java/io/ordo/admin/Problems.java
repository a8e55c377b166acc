package io.ordo.admin;

import java.util.List;

/**
 * What needs attention, as {@code ordo status} lists it.
 *
 * @param problems the worst 1,000 problems at most, worst first
 * @param total the number of all problems
 * @param interfaces the number of interfaces that were examined
 * @param troubledInterfaces those with a warning or a critical problem
 * @param unreleased their unreleased messages
 * @param backlog their released messages that some destination has not acknowledged
 * @param deadLetters their dead letters
 */
public record Problems(
    List<Problem> problems,
    long total,
    long interfaces,
    long troubledInterfaces,
    long unreleased,
    long backlog,
    long deadLetters) {
  /** Copies the lists. */
  public Problems {
    problems = List.copyOf(problems);
  }
}
