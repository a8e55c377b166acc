package io.ordo.bridge;

import io.ordo.Delivery;
import java.util.List;
import java.util.concurrent.TimeUnit;

/**
 * Bounds the bytes in a send route's transactions, across its activations.
 *
 * <p>Uncommitted messages count toward a queue's size limit, and nobody can read them. A
 * transaction that is larger than the limit therefore waits for itself, until it is rolled back.
 */
final class SendBudget {
  /** An allowance for a message's properties, and for what the broker keeps about it. */
  private static final int MESSAGE_BYTES = 1_024;

  private static final long BLOCKED_AFTER = TimeUnit.SECONDS.toNanos(5);
  private static final long DOUBLES_AFTER = TimeUnit.MINUTES.toNanos(1);

  private final long bytesMax;
  private long bytes;
  private long changedAt = System.nanoTime();
  private int openMessages;
  private long openBytes;
  private long lastSendAt;

  /** The largest transaction that the queue has taken since it last blocked one. */
  private long provenBytes;

  SendBudget(long bytesMax) {
    this.bytesMax = bytesMax;
    bytes = bytesMax;
  }

  /** How many of the first deliveries fit one transaction; at least one. */
  synchronized int fitting(List<Delivery> deliveries) {
    if (System.nanoTime() - changedAt > DOUBLES_AFTER) {
      resize(Math.min(2 * bytes, bytesMax));
    }
    long left = bytes;
    int count = 0;
    for (Delivery delivery : deliveries) {
      left -= sizeOf(delivery);
      if (left < 0 && count > 0) {
        break;
      }
      count++;
    }
    return count;
  }

  synchronized void sending(Delivery delivery) {
    openMessages++;
    openBytes += sizeOf(delivery);
    lastSendAt = System.nanoTime();
  }

  /** Whether the open transaction may be too large for the queue. */
  synchronized boolean isUnproven() {
    return openBytes > provenBytes;
  }

  synchronized void committed() {
    provenBytes = Math.max(provenBytes, openBytes);
    transactionEnded();
  }

  /** Some brokers refuse a transaction that is too large, where others block it. */
  synchronized void rolledBack() {
    if (openMessages > 1 && isUnproven()) {
      resize(openBytes / 4);
    } else if (openMessages > 0) {
      provenBytes = 0;
    }
    transactionEnded();
  }

  private void transactionEnded() {
    openMessages = 0;
    openBytes = 0;
  }

  /** Ends the activation if its transaction may be waiting for itself. */
  synchronized void check(Activation activation, RouteStatus status) {
    if (openMessages > 1 && System.nanoTime() - lastSendAt > BLOCKED_AFTER) {
      resize(openBytes / 4);
      provenBytes = 0;
      String why =
          "the broker has blocked a transaction of %d messages; going on with at most %d bytes in each"
              .formatted(openMessages, bytes);
      status.setBlocked(why);
      activation.end(why);
    }
  }

  private void resize(long newBytes) {
    bytes = newBytes;
    changedAt = System.nanoTime();
  }

  private static long sizeOf(Delivery delivery) {
    return delivery.isSkip() ? MESSAGE_BYTES : (long) MESSAGE_BYTES + delivery.payloadSize();
  }
}
