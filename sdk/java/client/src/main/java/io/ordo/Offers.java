package io.ordo;

import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import ordo.v1.DeliveryOuterClass.DeliverRequest;
import ordo.v1.DeliveryOuterClass.Offer;

/**
 * Follows the destinations under a consumer's prefixes from one subscription to the next. Only the
 * consumer's loop uses it. The maps are by interface and destination.
 */
final class Offers {
  /** One arrival of an offer, which is not equal to its repeats. */
  private static final class Pending {
    final Subscription claim;
    final Offer wire;

    Pending(Subscription claim, Offer wire) {
      this.claim = claim;
      this.wire = wire;
    }
  }

  private final ConsumerLoop loop;

  /** The offers that the application has neither accepted nor declined yet. */
  private final Map<List<String>, Pending> undecided = new HashMap<>();

  /** The offers that wait for the end of the previous subscription to their destination. */
  private final Map<List<String>, Pending> kept = new HashMap<>();

  /**
   * Where each destination's last subscription ended, unless it has a store. A restored cluster
   * learns from it what the receiver has.
   */
  private final Map<List<String>, Position> lastPositions = new HashMap<>();

  private final Queue<Offer> toYield = new ArrayDeque<>();

  Offers(ConsumerLoop loop) {
    this.loop = loop;
  }

  /** Handles an offer for {@code claim}, the subscription to a prefix. */
  void received(Subscription claim, Offer offer) {
    List<String> key = List.of(offer.getInterface(), claim.destination());
    if (claim.state() != Subscription.State.GRANTED || undecided.containsKey(key)) {
      return;
    }
    Pending pending = new Pending(claim, offer);
    if (loop.hasSubscription(key)) {
      kept.put(key, pending);
      return;
    }
    Position last = lastPositions.get(key);
    if (last != null && !last.interfaceId().equals(Wire.uuid(offer.getInterfaceId()))) {
      lastPositions.remove(key);
    }
    undecided.put(key, pending);
    claim.to.discovery.offer(
        claim,
        SubscribeTo.found(offer.getInterface(), Wire.uuid(offer.getInterfaceId())),
        () -> {
          if (undecided.remove(key, pending) && claim.state() == Subscription.State.GRANTED) {
            toYield.add(offer);
          }
        },
        () -> undecided.remove(key, pending));
  }

  void subscribed(Subscription subscription) {
    undecided.remove(subscription.to.key());
  }

  /**
   * Keeps the position of a subscription that has left, and takes up an offer that waited for it.
   */
  void left(Subscription subscription) {
    List<String> key = subscription.to.key();
    Position handled = subscription.position(null);
    if (subscription.failure().filter(Discovery::isDeletion).isPresent()) {
      lastPositions.remove(key);
    } else if (subscription.to.endsWhenIdle()
        && subscription.to.positionStore == null
        && handled != null) {
      lastPositions.put(key, handled);
    }
    Pending next = kept.remove(key);
    if (next != null) {
      received(next.claim, next.wire);
    }
  }

  /** Returns where the previous subscription to an offered destination ended, or null. */
  Position lastPosition(List<String> key) {
    return lastPositions.get(key);
  }

  /** Forgets a destination's last position, and returns false if there was none. */
  boolean forgetPosition(SubscribeTo to) {
    return lastPositions.remove(to.key()) != null;
  }

  boolean hasYields() {
    return !toYield.isEmpty();
  }

  /** Adds yields to a frame, in the room that its new subscriptions leave. */
  void takeYields(DeliverRequest.Builder frame) {
    while (hasYields()
        && frame.getSubscribeCount() + frame.getYieldsCount() < Wire.FRAME_SUBSCRIPTIONS_MAX) {
      frame.addYields(toYield.remove());
    }
  }

  /** Drops the offers that wait, because the next stream gets its own. */
  void streamEnded() {
    kept.clear();
    toYield.clear();
  }
}
