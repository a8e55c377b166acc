package io.ordo;

/**
 * The cluster's response to a message, which is now on disk on a quorum.
 *
 * @param sequence the message's number on its interface
 * @param duplicate true if the message was already known, and this repeats the first response
 */
public record Accepted(long sequence, boolean duplicate) {}
