package io.ordo.admin;

/**
 * How a new interface starts.
 *
 * @param held whether every destination starts with an operator hold
 * @param firstSequence the sequence of the first message, from 1 to 10^14
 * @param firstSequencePending whether it accepts nothing until {@link
 *     io.ordo.Admin#setFirstSequence}; not together with a first sequence above 1
 */
public record CreateOptions(boolean held, long firstSequence, boolean firstSequencePending) {
  private static final long FIRST_SEQUENCE_MAX = 100_000_000_000_000L;

  /** Checks the first sequence. */
  public CreateOptions {
    if (firstSequence < 1 || firstSequence > FIRST_SEQUENCE_MAX) {
      throw new IllegalArgumentException(
          "firstSequence is " + firstSequence + "; it must be from 1 to " + FIRST_SEQUENCE_MAX);
    }
    if (firstSequencePending && firstSequence != 1) {
      throw new IllegalArgumentException(
          "firstSequence is " + firstSequence + "; it must be 1 with firstSequencePending");
    }
  }

  /** Creates options whose first sequence is not pending. */
  public CreateOptions(boolean held, long firstSequence) {
    this(held, firstSequence, false);
  }

  /** Returns the options of an interface that is not held and starts at sequence 1. */
  public static CreateOptions defaults() {
    return new CreateOptions(false, 1);
  }

  /** Returns a copy with another value of {@link #held}. */
  public CreateOptions withHeld(boolean held) {
    return new CreateOptions(held, firstSequence, firstSequencePending);
  }

  /** Returns a copy with another value of {@link #firstSequence}. */
  public CreateOptions withFirstSequence(long firstSequence) {
    return new CreateOptions(held, firstSequence, firstSequencePending);
  }

  /** Returns a copy with another value of {@link #firstSequencePending}. */
  public CreateOptions withFirstSequencePending(boolean firstSequencePending) {
    return new CreateOptions(held, firstSequence, firstSequencePending);
  }
}
