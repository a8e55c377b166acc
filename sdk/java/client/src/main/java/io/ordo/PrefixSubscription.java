package io.ordo;

/**
 * A consumer's claim to one destination of all interfaces with a prefix. It is made by {@link
 * Consumer#ownPrefix}, and lasts until the consumer closes.
 */
public final class PrefixSubscription {
  private final Consumer consumer;
  private final SubscribeTo to;

  /** Null until the first call of {@link #ensureClaimed}. */
  private volatile Subscription claim;

  PrefixSubscription(Consumer consumer, SubscribeTo to) {
    this.consumer = consumer;
    this.to = to;
  }

  /**
   * Returns true if the leader has made this consumer the owner. It is false for a standby and
   * during a reconnect. It is for display: only a {@link Grant} allows writing to a receiver.
   */
  public boolean isOwner() {
    return hasState(Subscription.State.GRANTED);
  }

  /** Returns true if the leader has said that this consumer must wait for the prefix. */
  public boolean isStandby() {
    return hasState(Subscription.State.WAITING);
  }

  private boolean hasState(Subscription.State state) {
    Subscription current = claim;
    return current != null && current.state() == state;
  }

  /** Subscribes to the prefix if it is not subscribed. */
  void ensureClaimed() {
    if (claim == null || claim.failure().isPresent()) {
      claim = consumer.subscribe(to);
    }
  }

  @Override
  public String toString() {
    return "PrefixSubscription[" + to + "]";
  }
}
