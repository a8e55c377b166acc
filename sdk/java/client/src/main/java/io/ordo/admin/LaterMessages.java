package io.ordo.admin;

/**
 * What a redrive does if later messages of its key were already delivered. For a message without a
 * key, all later messages count.
 */
public enum LaterMessages {
  /** Change nothing, and fail with {@link io.ordo.Reason#OUT_OF_ORDER}. */
  REFUSE,
  /** Send them again after the redriven message, so that the receiver ends in the right state. */
  REPEAT,
  /** Send the message all the same. A canceled order can come back that way. */
  OUT_OF_ORDER
}
