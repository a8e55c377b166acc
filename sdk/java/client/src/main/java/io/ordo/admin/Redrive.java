package io.ordo.admin;

/**
 * The result of a redrive.
 *
 * @param sequence the sequence under which the message runs again
 * @param inPlace whether that is its old sequence, rather than a new one at the tail
 * @param overtakenByKey the number of later messages with the same key that are delivered before it
 */
public record Redrive(long sequence, boolean inPlace, long overtakenByKey) {}
