package io.ordo;

/**
 * The cluster's response to a message, which is now on disk on a quorum.
 *
 * @param sequence the message's number on its interface
 * @param duplicate true if the message was already known, and this repeats the first response
 * @param originalDiscarded true for a duplicate whose original's dead letter was discarded, or
 *     whose original a stage has finally rejected; the same contents do not bring it back
 * @param otherKey true for a duplicate if only one of it and its original has a key
 */
public record Accepted(
    long sequence, boolean duplicate, boolean originalDiscarded, boolean otherKey) {
  /** A response that says nothing about an original. */
  public Accepted(long sequence, boolean duplicate) {
    this(sequence, duplicate, false, false);
  }
}
