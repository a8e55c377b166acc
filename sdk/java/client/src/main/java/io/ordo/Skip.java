package io.ordo;

/**
 * A skip marker, which is delivered in place of a message.
 *
 * @param deadLetter true if the message is kept as a dead letter
 */
public record Skip(SkipReason reason, boolean deadLetter) {}
