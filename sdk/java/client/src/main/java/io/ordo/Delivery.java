package io.ordo;

import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import ordo.v1.DeliveryOuterClass;
import ordo.v1.DeliveryOuterClass.DeliveredMessage;

/**
 * A message, or on {@linkplain SubscribeTo#skipMarkers request} a skip marker, in sequence order.
 * The methods about contents and history throw {@link IllegalStateException} for a skip marker, so
 * that it cannot pass for an empty message.
 */
public final class Delivery implements Contents {
  final DeliveryOuterClass.Delivery wire;
  final SubscriptionState.Epoch epoch;
  final AbortSignal signal;
  private final Subscription subscription;
  private final Grant grant;

  Delivery(
      Subscription subscription,
      DeliveryOuterClass.Delivery wire,
      SubscriptionState.Epoch epoch,
      Grant grant,
      AbortSignal signal) {
    this.subscription = subscription;
    this.wire = wire;
    this.epoch = epoch;
    this.grant = grant;
    this.signal = signal;
  }

  /** Returns the subscription that it belongs to. */
  public Subscription subscription() {
    return subscription;
  }

  /** Returns the interface's name. */
  public String interfaceName() {
    return subscription.interfaceName();
  }

  /** Returns the destination's name. */
  public String destination() {
    return subscription.destination();
  }

  /** Returns its number on the interface. Messages for other destinations leave gaps. */
  public long sequence() {
    return wire.getSequence();
  }

  /**
   * Returns the grant's epoch. A receiver that can fence rejects one below the highest that it has
   * seen.
   */
  public long epoch() {
    return epoch.number();
  }

  /** Returns what a receiver stores with its own data to discard repeats. */
  public Position position() {
    return epoch.checkpoint().at(sequence());
  }

  /**
   * Returns the last message before this delivery that was acknowledged for the destination, or 0
   * if none is known.
   */
  public long lastAcknowledged() {
    return wire.getLastAcknowledged();
  }

  /**
   * Returns true if the cluster knows that the subscription's {@link PositionStore} has had the
   * position of {@link #lastAcknowledged}. A receiver that finds no position has then lost it, and
   * passes sequence 0 to {@link #answerIfBehind}.
   */
  public boolean expectsPosition() {
    return epoch.expectsPosition();
  }

  /**
   * For a receiver that stores the position of every message: if {@code stored} shows that it has
   * lost acknowledged messages, returns the answer to give in place of processing this delivery.
   * The destination is then held, and the cluster's status names what is missing. It also returns
   * an answer if the lost commits have come back before their copies, which the cluster then leaves
   * out.
   */
  public Optional<Answer> answerIfBehind(Position stored) {
    Position last = position().at(lastAcknowledged());
    boolean behind =
        last.sequence() > 0
            && stored.interfaceId().equals(last.interfaceId())
            && stored.incarnation() <= last.incarnation()
            && !stored.includes(last);
    boolean regained =
        stored.sameHistory(last)
            && stored.sequence() >= Math.max(1, wire.getResentFrom())
            && stored.sequence() <= wire.getResentThrough();
    return behind || regained ? Optional.of(Answer.behind(stored)) : Optional.empty();
  }

  /**
   * Answers for a handler that is stuck, from any thread. It aborts the handler, and lets a standby
   * take the grant at once, so use it only with a receiver that fences. The owner of a prefix gives
   * that up too. If a standby takes the prefix, it also gets the other grants under that prefix,
   * each after its delivery in flight. The consumer is not {@linkplain Consumer#health healthy}
   * until the receiver works again.
   *
   * @param unavailable an {@link Answer#unavailable} or {@link Answer#unavailableSent}
   */
  public void giveWay(Answer unavailable) {
    if (!unavailable.wire.hasUnavailable()) {
      throw new IllegalArgumentException("the answer is " + unavailable + "; allowed: unavailable");
    }
    subscription.giveWay(this, unavailable);
  }

  /**
   * Returns the pause for an {@link Answer#unavailable} of a handler whose pauses grow from {@code
   * least} and have reached {@code usual}. With the circuit breaker, the leader spaces the tries,
   * so it is {@code least} while the receiver accepts nothing. Call it only to give that answer.
   */
  public Duration outagePause(Duration least, Duration usual) {
    // A skip marker is repeated by the consumer, and not by the leader.
    return isSkip() ? usual : subscription.outagePause(least, usual);
  }

  /**
   * Returns the id that the producer chose, also for a skip marker. A redrive at the tail or a
   * resend has a new id.
   */
  public UUID messageId() {
    return Wire.uuid(isSkip() ? wire.getSkip().getMessageId() : wire.getMessage().getMessageId());
  }

  /** Returns the number of failed attempts. */
  public int attempts() {
    return wire.getAttempts();
  }

  /** Returns how often it may have reached the receiver before. */
  public int repeats() {
    return wire.getRepeats();
  }

  /** Returns true for a skip marker. */
  public boolean isSkip() {
    return wire.hasSkip();
  }

  /** Returns the skip marker, if this is one. */
  public Optional<Skip> skip() {
    return isSkip()
        ? Optional.of(
            new Skip(
                SkipReason.of(wire.getSkip().getReasonValue()), wire.getSkip().getDeadLetter()))
        : Optional.empty();
  }

  /** Returns when the message was accepted, by the leader's wall clock. */
  public Instant acceptedAt() {
    return Instant.ofEpochMilli(message().getAcceptedAtMs());
  }

  /** Returns the message's first sequence, which its redrives and resends share. */
  public long origin() {
    return message().getOrigin();
  }

  /** Returns how often an operator has edited the message. */
  public int edits() {
    return message().getEdits();
  }

  /** Returns the sequence of the dead letter that this message redrives, or 0. */
  public long redriveOf() {
    return message().getRedriveOf();
  }

  /** Returns the sequence of the delivered message that this one repeats, or 0. */
  public long resendOf() {
    return message().getResendOf();
  }

  /** Returns the sequence of the discarded message that this one corrects, or 0. */
  public long corrects() {
    return message().getCorrects();
  }

  /**
   * Returns true if it may be sent to the receiver now. That held when the handler was called;
   * check again after a wait.
   */
  public boolean mayBegin() {
    return grant.mayBegin() && !signal.isAborted();
  }

  /** Returns true if the work must stop, because another consumer may soon have the grant. */
  public boolean isAborted() {
    return signal.isAborted() || grant.isLost();
  }

  /**
   * Runs a callback on another thread if this delivery is aborted before its handler returns. Use
   * it to close what an interrupt does not stop, such as a socket.
   */
  public void onAbort(Runnable callback) {
    signal.onAbort(callback);
  }

  @Override
  public byte[] payload() {
    return message().getPayload().toByteArray();
  }

  @Override
  public int payloadSize() {
    return message().getPayload().size();
  }

  @Override
  public byte[] key() {
    return message().getKey().toByteArray();
  }

  @Override
  public Map<String, String> headers() {
    return Wire.headers(message().getHeadersList());
  }

  private DeliveredMessage message() {
    if (isSkip()) {
      throw new IllegalStateException(this + " has no contents; check isSkip() first");
    }
    return wire.getMessage();
  }

  @Override
  public String toString() {
    return (isSkip() ? "Skip marker[" : "Delivery[")
        + interfaceName()
        + ", destination "
        + destination()
        + ", sequence "
        + sequence()
        + "]";
  }
}
