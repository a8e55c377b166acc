package io.ordo;

import java.time.Duration;
import ordo.v1.DeliveryOuterClass;
import ordo.v1.DeliveryOuterClass.AnswerAck;
import ordo.v1.DeliveryOuterClass.AnswerReject;
import ordo.v1.DeliveryOuterClass.AnswerRetry;
import ordo.v1.DeliveryOuterClass.AnswerUnavailable;

/**
 * A consumer's result for a {@link Delivery}.
 *
 * <p>Operators see the reasons, so keep patient data out of them. They are truncated to 1,024
 * bytes, and pauses to 24 hours. A skip marker cannot fail: rejecting it acknowledges it, and after
 * the other answers it is passed to the handler again.
 */
public final class Answer {
  private static final Answer ACK =
      new Answer(DeliveryOuterClass.Answer.newBuilder().setAck(AnswerAck.getDefaultInstance()));

  /** An answer with only its kind set. */
  final DeliveryOuterClass.Answer wire;

  private Answer(DeliveryOuterClass.Answer.Builder wire) {
    this.wire = wire.build();
  }

  /** Says that the receiver has the message. */
  public static Answer ack() {
    return ACK;
  }

  /**
   * Counts a failed attempt, and delivers the message again after the pause. After the
   * destination's last attempt, the message fails once the receiver has accepted another.
   */
  public static Answer retry(Duration pause, String reason) {
    return new Answer(
        DeliveryOuterClass.Answer.newBuilder()
            .setRetry(
                AnswerRetry.newBuilder()
                    .setAfterMs(Wire.pauseMillis(pause))
                    .setReason(Wire.reason(reason))));
  }

  /**
   * Says that the receiver will never take the message. By default it becomes a dead letter of this
   * destination at once, even during an outage. For a status that a receiver also sends in outages,
   * use {@link #retry}.
   */
  public static Answer reject(String reason) {
    return new Answer(
        DeliveryOuterClass.Answer.newBuilder()
            .setReject(AnswerReject.newBuilder().setReason(Wire.reason(reason)).setIsOwn(true)));
  }

  /**
   * Suspends the destination without counting an attempt, because the message did not reach the
   * receiver. Name that as {@code host:port}.
   */
  public static Answer unavailable(Duration pause, String reason) {
    return of(suspension(pause, reason));
  }

  /**
   * Like {@link #unavailable}, for a message that may have reached the receiver. It counts a
   * repeat.
   */
  public static Answer unavailableSent(Duration pause, String reason) {
    return of(suspension(pause, reason).setSent(true));
  }

  /**
   * Holds the destination until an operator resumes it. With {@code sent}, the message may have
   * reached the receiver.
   */
  public static Answer hold(String reason, boolean sent) {
    return of(suspension(Duration.ofSeconds(1), reason).setSent(sent).setHold(true));
  }

  static Answer behind(Position stored) {
    return of(
        suspension(Duration.ZERO, "the receiver is behind")
            .setHold(true)
            .setStored(stored.toWire()));
  }

  private static AnswerUnavailable.Builder suspension(Duration pause, String reason) {
    return AnswerUnavailable.newBuilder()
        .setAfterMs(Wire.pauseMillis(pause))
        .setReason(Wire.reason(reason));
  }

  private static Answer of(AnswerUnavailable.Builder unavailable) {
    return new Answer(DeliveryOuterClass.Answer.newBuilder().setUnavailable(unavailable));
  }

  long pauseMillis() {
    return wire.hasRetry() ? wire.getRetry().getAfterMs() : wire.getUnavailable().getAfterMs();
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof Answer answer && wire.equals(answer.wire);
  }

  @Override
  public int hashCode() {
    return wire.hashCode();
  }

  @Override
  public String toString() {
    return "Answer[" + wire.getAnswerCase() + "]";
  }
}
