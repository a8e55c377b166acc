package io.ordo.admin;

/** What a worker's or a receiver's rejection of a message leads to. */
public enum OnReject {
  /** The message fails, like a message that has run out of attempts. */
  FAIL,
  /**
   * The message is skipped without a dead letter or a hold. This needs kept payloads and originals.
   */
  FINAL,
  /** A value that this client does not know, from a newer server. */
  UNKNOWN
}
