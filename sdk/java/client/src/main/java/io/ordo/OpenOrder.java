package io.ordo;

import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import java.util.UUID;

/**
 * An order that has no sequence yet.
 *
 * @param id the order's id
 * @param items the number of its items
 * @param bytes their size
 * @param begunAt when it was begun
 * @param endsIn the time that is left to finish it
 * @param expiredAt when it expired, if it waits for an operator
 */
public record OpenOrder(
    UUID id,
    long items,
    long bytes,
    Instant begunAt,
    Duration endsIn,
    Optional<Instant> expiredAt) {}
