package io.ordo;

import java.util.OptionalLong;

/**
 * How far an order is.
 *
 * @param sequence its sequence, once it is finished
 * @param items the number of its items; 0 once it is finished
 * @param bytes their size, which must fit the interface's payload limit
 */
public record OrderState(OptionalLong sequence, long items, long bytes) {}
