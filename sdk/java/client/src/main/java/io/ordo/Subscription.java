package io.ordo;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import ordo.v1.DeliveryOuterClass;
import ordo.v1.DeliveryOuterClass.DeliverRequest;
import ordo.v1.DeliveryOuterClass.Deliveries;
import ordo.v1.DeliveryOuterClass.SubscriptionGranted;

/** A consumer's subscription to one destination of one interface. */
public final class Subscription implements AutoCloseable {
  /** The states of a subscription. */
  public enum State {
    /** The cluster has not responded on the current stream. */
    CONNECTING,
    /** Another consumer has the grant, or the interface is quarantined. */
    WAITING,
    /** This consumer has the grant. */
    GRANTED,
    /** It was closed or has failed. */
    ENDED
  }

  private static final long SKIP_PAUSE_MIN_MILLIS = 10;

  final int number;
  final SubscribeTo to;

  /** Null for a subscription that is polled. */
  final DeliveryHandler handler;

  final CompletableFuture<Void> ended = new CompletableFuture<>();
  private final ConsumerLoop loop;

  /** The receiver's position for the last subscribe, or null. Only the loop writes it. */
  volatile Position stored;

  /**
   * Guards the following fields. It is private, so that a user's lock on this object cannot stall
   * the consumer.
   */
  private final Object lock = new Object();

  private final SubscriptionState deliveries;
  private State state = State.CONNECTING;
  private Grant grant;
  private Grant lastGrant;
  private AbortSignal inFlight;
  private OrdoException failure;
  private boolean closed;
  private boolean scheduled;
  private boolean listed;
  private boolean paused;
  private boolean hasBreaker;
  private int outages;

  Subscription(ConsumerLoop loop, int number, SubscribeTo to, DeliveryHandler handler) {
    this.loop = loop;
    this.number = number;
    this.to = to;
    this.handler = handler;
    stored = to.position;
    deliveries = new SubscriptionState(to.skipMarkers);
  }

  /** Returns the interface's name. */
  public String interfaceName() {
    return to.interfaceName();
  }

  /** Returns the destination's name. */
  public String destination() {
    return to.destination();
  }

  /** Returns the current state. */
  public State state() {
    synchronized (lock) {
      return closed ? State.ENDED : state;
    }
  }

  /**
   * Returns the position that the receiver gave when the consumer last subscribed. After a restore,
   * the cluster has judged that one, and perhaps no later one.
   */
  public Optional<Position> presentedPosition() {
    return Optional.ofNullable(stored);
  }

  /** Returns the grant, if this consumer has it. */
  public Optional<Grant> grant() {
    synchronized (lock) {
      return Optional.ofNullable(grant).filter(held -> !held.isLost());
    }
  }

  /**
   * Waits for the grant. Returns nothing after the timeout, or once the subscription is closed.
   *
   * @throws OrdoException if the subscription has failed
   */
  public Optional<Grant> awaitGrant(Duration timeout) throws InterruptedException {
    long deadline = System.nanoTime() + Settings.nanos("timeout", timeout);
    synchronized (lock) {
      while (!closed && grant().isEmpty() && deadline - System.nanoTime() > 0) {
        TimeUnit.NANOSECONDS.timedWait(lock, deadline - System.nanoTime());
      }
      if (failure != null) {
        throw failure;
      }
      return closed ? Optional.empty() : grant();
    }
  }

  /** Returns why the cluster ended the subscription, if it did. */
  public Optional<OrdoException> failure() {
    synchronized (lock) {
      return Optional.ofNullable(failure);
    }
  }

  /**
   * Returns a future that completes when the grant is returned after {@link #close}, or fails with
   * the {@link #failure}.
   */
  public CompletableFuture<Void> whenEnded() {
    return ended;
  }

  /**
   * Starts no more deliveries, and does not wait. The grant is returned once the delivery in flight
   * and the {@link Grant#onLost} callbacks have ended.
   */
  @Override
  public void close() {
    synchronized (lock) {
      if (closed) {
        return;
      }
      closed = true;
      lock.notifyAll();
    }
    loop.closed(this);
  }

  @Override
  public String toString() {
    return "Subscription[" + to + "]";
  }

  // Called by handlers and batches.

  /**
   * Adds the next deliveries to {@code into}, at least one if it may, and returns their bytes. If
   * it adds any, {@link #release} must follow.
   */
  long claim(List<Delivery> into, int count, long bytesMax, AbortSignal signal) {
    synchronized (lock) {
      scheduled = false;
      if (!mayDeliver()) {
        return 0;
      }
      inFlight = signal;
      long bytes = 0;
      int added = 0;
      for (DeliveryOuterClass.Delivery next : deliveries.queue()) {
        int size = next.getMessage().getPayload().size();
        if (added == count || (!into.isEmpty() && bytes + size > bytesMax)) {
          break;
        }
        if (!deliveries.isHidden(next)) {
          into.add(new Delivery(this, next, deliveries.epoch(), grant, signal));
          bytes += size;
          added++;
        }
      }
      if (added == 0) {
        inFlight = null;
        scheduled = true;
        loop.dispatcher.scheduleFirst(this);
        return bytesMax;
      }
      return bytes;
    }
  }

  void answer(Delivery delivery, Answer answer) {
    synchronized (lock) {
      outages = answer.wire.hasUnavailable() ? outages + 1 : 0;
      if (answer.wire.hasAck()) {
        loop.queries.worked();
      } else {
        deliveries.requireFirst(delivery.epoch, delivery.sequence());
        loop.queries.failed();
      }
      if (answer.wire.hasAck() || (delivery.isSkip() && answer.wire.hasReject())) {
        deliveries.ack(delivery.epoch, delivery.sequence());
        loop.pauses.forget(this, !delivery.isSkip());
      } else if (delivery.isSkip() && !answer.wire.getUnavailable().hasStored()) {
        // The cluster cannot be asked to send a skip marker again.
        paused = true;
        long pause =
            TimeUnit.MILLISECONDS.toNanos(Math.max(answer.pauseMillis(), SKIP_PAUSE_MIN_MILLIS));
        loop.post(() -> loop.after(pause, this::resume));
      } else {
        deliveries.fail(delivery.epoch, delivery.sequence(), answer);
      }
      listAnswers();
    }
  }

  /** Returns how many of the last answers in a row were {@code unavailable}. */
  int outages() {
    synchronized (lock) {
      return outages;
    }
  }

  Duration outagePause(Duration least, Duration usual) {
    synchronized (lock) {
      return hasBreaker && !closed ? loop.pauses.failed(this, least, usual) : usual;
    }
  }

  void giveWay(Delivery delivery, Answer unavailable) {
    synchronized (lock) {
      if (delivery.signal.abort()) {
        deliveries.requireFirst(delivery.epoch, delivery.sequence());
        deliveries.fail(delivery.epoch, delivery.sequence(), unavailable);
        loop.giveWay(this, delivery.position(), unavailable.wire.getUnavailable().getReason());
      }
    }
  }

  /** Returns true while a handler or a batch has one of its deliveries. */
  boolean isBusy() {
    synchronized (lock) {
      return inFlight != null;
    }
  }

  void release() {
    synchronized (lock) {
      inFlight = null;
      if (closed) {
        loop.closed(this);
      }
      schedule();
    }
  }

  // Called by the consumer's loop.

  /**
   * Chooses the position to subscribe with: the later one of the receiver's and the last delivery
   * handled.
   */
  Position position(Position known) {
    synchronized (lock) {
      Position handled = deliveries.position();
      if (known == null || handled == null) {
        return known == null ? handled : known;
      }
      boolean later =
          handled.includes(known)
              || (handled.interfaceId().equals(known.interfaceId())
                  && handled.incarnation() > known.incarnation());
      return later ? handled : known;
    }
  }

  /** Returns the last delivery handled in the cluster's current incarnation, or null. */
  Position handled() {
    synchronized (lock) {
      return deliveries.handled();
    }
  }

  /** Forgets the last delivery handled, and returns false if there was none. */
  boolean forgetPosition() {
    synchronized (lock) {
      boolean had = deliveries.handled() != null;
      deliveries.forgetHandled();
      return had;
    }
  }

  void granted(SubscriptionGranted granted, Position presented) {
    synchronized (lock) {
      if (deliveries.epoch() != null && deliveries.epoch().number() >= granted.getEpoch()) {
        return;
      }
      Position checkpoint =
          new Position(
              Wire.uuid(granted.getInterfaceId()),
              granted.getIncarnation(),
              granted.getCheckpoint());
      // After a restore, what is in flight comes again under another position, or is lost.
      if (!deliveries.granted(
          new SubscriptionState.Epoch(granted.getEpoch(), checkpoint, granted.getExpectsPosition()),
          presented)) {
        abort();
      }
      state = State.GRANTED;
      hasBreaker = granted.getHasBreaker();
      if (grant != null && grant.isLost()) {
        abort();
      } else if (grant != null) {
        grant.renew(granted.getEpoch(), checkpoint);
      }
    }
  }

  /** Records that a subscription to a prefix owns it. It has no epoch and gets no deliveries. */
  void owned() {
    synchronized (lock) {
      state = State.GRANTED;
    }
  }

  /** Handles the loss of the grant in the cluster. */
  void revoked(State next) {
    synchronized (lock) {
      deliveries.dropEpoch();
      abort();
      state = next;
    }
  }

  /** Returns false if it had failed before. */
  boolean failed(OrdoException cause) {
    synchronized (lock) {
      revoked(State.ENDED);
      loop.pauses.forget(this, false);
      boolean first = failure == null;
      failure = first ? cause : failure;
      closed = true;
      lock.notifyAll();
      return first;
    }
  }

  /** Returns true if the stream had the grant, or owned the prefix. */
  boolean streamEnded() {
    synchronized (lock) {
      boolean had = state == State.GRANTED;
      deliveries.dropEpoch();
      state = State.CONNECTING;
      if (grant != null) {
        grant.freeze();
      }
      return had;
    }
  }

  /**
   * Applies the lease: ends a grant that is overdue, starts one that is confirmed. Returns the
   * grant's last confirmation, or null.
   */
  Lease.Stamp checkLease() {
    synchronized (lock) {
      if (grant != null && grant.isLost()) {
        abort();
      }
      SubscriptionState.Epoch epoch = deliveries.epoch();
      if (grant == null
          && epoch != null
          && !closed
          && loop.lease.mayBegin(loop.lease.confirmed())) {
        Grant started =
            new Grant(loop.lease, loop.dispatcher.aborts, epoch.number(), epoch.checkpoint());
        grant = started;
        lastGrant = started;
        lock.notifyAll();
        if (to.onGranted != null) {
          loop.dispatcher.callbacks.execute(() -> to.onGranted.accept(started));
        }
      }
      schedule();
      return grant == null ? null : grant.confirmed();
    }
  }

  void received(Deliveries frame) {
    synchronized (lock) {
      deliveries.received(frame);
      listAnswers();
      schedule();
    }
  }

  boolean isEpoch(long epoch) {
    synchronized (lock) {
      return deliveries.epoch() != null && deliveries.epoch().number() == epoch;
    }
  }

  /** Gives another answer for a delivery whose first one the cluster could not record. */
  void answerAgain(long sequence, Answer answer) {
    synchronized (lock) {
      deliveries.replaceAnswer(sequence, answer);
      listAnswers();
    }
  }

  void takeAnswers(DeliverRequest.Builder frame) {
    synchronized (lock) {
      listed = false;
      deliveries.takeAnswers(number, frame);
    }
  }

  boolean isClosed() {
    synchronized (lock) {
      return closed;
    }
  }

  /**
   * Gives up the grant of a closed subscription. Returns false while the user's code still acts
   * under it; the loop is notified when that ends.
   */
  boolean letGo() {
    synchronized (lock) {
      if (inFlight != null) {
        return false;
      }
      loop.pauses.forget(this, false);
      abort();
      return lastGrant == null || !lastGrant.lost.hasRunningCallbacks(() -> loop.closed(this));
    }
  }

  /** Ends the grant in this process, and aborts what is in flight. */
  void abort() {
    synchronized (lock) {
      if (grant != null) {
        grant.lose();
        grant = null;
      }
      if (inFlight != null) {
        inFlight.abort();
      }
    }
  }

  /** See {@link AbortSignal#checkExit}. */
  void checkExit() {
    AbortSignal signal;
    synchronized (lock) {
      signal = inFlight;
    }
    if (signal != null) {
      signal.checkExit();
    }
  }

  private void resume() {
    synchronized (lock) {
      paused = false;
      schedule();
    }
  }

  private boolean mayDeliver() {
    return inFlight == null
        && !closed
        && !paused
        && grant != null
        && !deliveries.queue().isEmpty()
        && grant.mayBegin();
  }

  private void schedule() {
    if (!scheduled && mayDeliver()) {
      scheduled = true;
      loop.dispatcher.schedule(this);
    }
  }

  private void listAnswers() {
    if (!listed && deliveries.hasAnswers()) {
      listed = true;
      loop.hasAnswers(this);
    }
  }
}
