package io.ordo;

/**
 * A consumer's claim to one destination of all interfaces with a prefix. It is made by {@link
 * Consumer#ownPrefix}, and lasts until the consumer closes.
 */
public final class PrefixSubscription {
  private static final int PREFIX_LEVEL = 8;

  private final Consumer consumer;
  private final Admin admin;
  private final SubscribeTo to;

  /** Null until the cluster is known to support prefixes. */
  private volatile Subscription claim;

  PrefixSubscription(Consumer consumer, Admin admin, SubscribeTo to) {
    this.consumer = consumer;
    this.admin = admin;
    this.to = to;
  }

  /**
   * Returns true if the leader has made this consumer the owner. It is false for a standby, during
   * a reconnect, and below feature level 8. It is for display: only a {@link Grant} allows writing
   * to a receiver.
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

  /**
   * Subscribes to the prefix if it is not subscribed. Returns false if the feature level is too
   * low.
   */
  boolean ensureClaimed() {
    if (claim == null || claim.failure().isPresent()) {
      // An older leader would count the subscription as a denied request.
      if (admin.clusterStatus().featureLevel() < PREFIX_LEVEL) {
        return false;
      }
      claim = consumer.subscribe(to);
    }
    return true;
  }

  @Override
  public String toString() {
    return "PrefixSubscription[" + to + "]";
  }
}
