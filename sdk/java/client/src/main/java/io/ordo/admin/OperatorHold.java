package io.ordo.admin;

import java.time.Instant;

/**
 * An operator has stopped the deliveries to a destination.
 *
 * @param since when the hold began
 * @param reason as the operator gave it, which may be empty; for a hold from creation or a
 *     switch-over, the reason of {@link io.ordo.Admin#onBehalfOf}, or else "created held" or
 *     "switched over"
 */
public record OperatorHold(Instant since, String reason) {}
