package io.ordo;

import com.google.protobuf.ByteString;
import io.grpc.Status;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.TimeUnit;
import ordo.v1.DeliveryOuterClass;
import ordo.v1.DeliveryOuterClass.AnswerResult;
import ordo.v1.DeliveryOuterClass.DeliverRequest;
import ordo.v1.DeliveryOuterClass.DeliverResponse;
import ordo.v1.DeliveryOuterClass.Deliveries;
import ordo.v1.DeliveryOuterClass.Subscribe;
import ordo.v1.DeliveryOuterClass.SubscriptionEnded;
import ordo.v1.DeliveryServiceGrpc;

/**
 * Keeps a consumer's subscriptions on its stream, sends heartbeats and answers, and enforces the
 * grant deadlines.
 */
final class ConsumerLoop extends StreamLoop<DeliverRequest, DeliverResponse> {
  private static final long HEARTBEAT_EVERY = TimeUnit.SECONDS.toNanos(1);

  /** A new leader may not echo the first heartbeats. */
  private static final long HEARTBEAT_WITHOUT_LEASE = TimeUnit.MILLISECONDS.toNanos(200);

  private static final long ASK_AGAIN_AFTER = TimeUnit.SECONDS.toNanos(2);

  /** How long a closing consumer looks for a leader to return its grants to. */
  private static final long RETURN_WITHIN = TimeUnit.SECONDS.toNanos(3);

  /** How long aborted handlers get to end while the consumer closes. */
  private static final long LET_GO_WITHIN = TimeUnit.SECONDS.toNanos(1);

  /** How long the owner of a prefix may fail to read a position before a standby gets its turn. */
  private static final long UNREAD_MAX = TimeUnit.SECONDS.toNanos(10);

  private static final Duration CAP_PAUSE = Duration.ofSeconds(60);
  private static final int IDLE_AFTER_MILLIS = 60_000;

  /** How far a subscription is on the current stream. */
  private enum Phase {
    ABSENT,
    ASKED,
    CONFIRMED,
    LEAVING
  }

  /** The loop's own state of a subscription. */
  private static final class Slot {
    final Subscription subscription;
    Phase phase = Phase.ABSENT;

    boolean readingPosition;

    /** When the first of the reads began that have given no position yet, or null. */
    Long unreadSince;

    /** The delivery for which it gave way, until the receiver works again. */
    Position stuckAt;

    /** It had the grant when a stream ended, and no later stream has said what became of it. */
    boolean interrupted;

    /** It is closed, and the user's code no longer acts under its grant. */
    boolean letGo;

    Slot(Subscription subscription) {
      this.subscription = subscription;
    }
  }

  private record Heartbeat(long number, Lease.Stamp sent) {}

  final Lease lease;
  final Dispatcher dispatcher;
  final OutagePauses pauses = new OutagePauses();
  final SubscriptionNumbers numbers = new SubscriptionNumbers();

  /** Like {@link #ended}, but fails as soon as a subscription without a failure callback does. */
  final CompletableFuture<Void> outcome = new CompletableFuture<>();

  /** The subscriptions that are not closed, by interface and destination. */
  final Map<List<String>, Subscription> open = new ConcurrentHashMap<>();

  volatile OrdoException unhandledFailure;
  final Troubles troubles = new Troubles();
  final PositionQueries queries = new PositionQueries(this);

  private final ByteString consumerId = Wire.bytes(UUID.randomUUID());
  private final String name;
  private final long closeTimeout;
  private final Map<Integer, Slot> slots = new LinkedHashMap<>();

  /**
   * The subscriptions to each destination. Only the first is in {@link #slots}; the others wait
   * until it has left.
   */
  private final Map<List<String>, Queue<Subscription>> lines = new HashMap<>();

  private final Set<Slot> toSubscribe = new LinkedHashSet<>();
  private final Queue<Slot> toUnsubscribe = new ArrayDeque<>();
  private final Queue<Subscription> toAnswer = new ConcurrentLinkedQueue<>();
  private final Queue<DeliveryOuterClass.Answer> unanswered = new ArrayDeque<>();
  private final Queue<Heartbeat> heartbeats = new ArrayDeque<>();
  private final Log warnings = new Log();
  private final Log aborts = new Log();
  private final Log refusals = new Log();
  private final Offers offers = new Offers(this);

  /** The oldest confirmation of any grant, or null. */
  private Lease.Stamp oldest;

  private long heartbeat;
  private long heartbeatSentAt;
  private long receivedAt;
  private boolean closing;
  private long returnBy;

  ConsumerLoop(Cluster cluster, Consumer.Builder settings) {
    super(
        cluster,
        DeliveryServiceGrpc.getDeliverMethod(),
        "ordo-consumer",
        Duration.ofSeconds(4),
        Duration.ofMillis(1));
    name = settings.name;
    closeTimeout = settings.closeTimeout;
    lease = settings.lease();
    dispatcher = new Dispatcher(settings, cluster);
  }

  // Any thread may call the next four methods.

  void subscribe(Subscription subscription) {
    post(() -> {
      Queue<Subscription> line =
          lines.computeIfAbsent(subscription.to.key(), key -> new ArrayDeque<>(1));
      line.add(subscription);
      offers.subscribed(subscription);
      if (line.size() == 1) {
        admit(subscription);
      }
    });
  }

  void closed(Subscription subscription) {
    open.remove(subscription.to.key(), subscription);
    post(() -> {
      Slot slot = slots.get(subscription.number);
      if (slot != null) {
        leaveIfClosed(slot);
      }
    });
  }

  /** Sends a subscription's answers, returns its grant, and lines it up again. */
  void giveWay(Subscription subscription, Position stuckAt, String reason) {
    queries.failed();
    post(() -> {
      Slot slot = slots.get(subscription.number);
      if (slot == null) {
        return;
      }
      troubles.report(subscription, subscription.to + " gave up its grant: " + reason);
      if (slot.stuckAt == null) {
        after(ASK_AGAIN_AFTER, () -> checkRecovery(slot));
      }
      slot.stuckAt = stuckAt;
      giveUpPrefix(subscription.to);
      unsubscribe(slot);
    });
  }

  void hasAnswers(Subscription subscription) {
    toAnswer.add(subscription);
    wake();
  }

  /** Ends the loop once all subscriptions, which must be closed, have left. */
  void close() {
    closing = true;
    returnBy = System.nanoTime() + RETURN_WITHIN;
    after(closeTimeout, () -> slots.values().forEach(slot -> slot.subscription.abort()));
    after(closeTimeout + LET_GO_WITHIN, () -> stop(null));
    checkExits();
  }

  /**
   * Returns true if a destination has a subscription, even a closed one that is still finishing.
   */
  boolean hasSubscription(List<String> key) {
    return lines.containsKey(key);
  }

  /** Returns the options of a subscription, or null if the current stream does not have it. */
  SubscribeTo subscribedAs(int number) {
    Slot slot = slots.get(number);
    return slot == null || slot.phase == Phase.ABSENT ? null : slot.subscription.to;
  }

  /** Returns the last position that is known of a destination, idle or not, or null. */
  Position rememberedPosition(List<String> key) {
    Queue<Subscription> line = lines.get(key);
    return line == null ? offers.lastPosition(key) : positionOf(line.element());
  }

  private Position positionOf(Subscription subscription) {
    return subscription.position(
        subscription.stored == null && subscription.to.endsWhenIdle()
            ? offers.lastPosition(subscription.to.key())
            : subscription.stored);
  }

  /** Gives a subscription back. Unless it is closed, it then lines up again. */
  private void unsubscribe(Slot slot) {
    if (slot.phase == Phase.CONFIRMED) {
      slot.phase = Phase.LEAVING;
      toUnsubscribe.add(slot);
    }
  }

  /** A standby gets no destination under a prefix while this consumer owns that. */
  private void giveUpPrefix(SubscribeTo failing) {
    Subscription claim = claimOf(failing);
    if (claim != null && claim.state() == Subscription.State.GRANTED) {
      unsubscribe(slots.get(claim.number));
    }
  }

  /**
   * Closes a subscription that has a grant under a prefix which another consumer owns. A suspended
   * destination has no delivery that could give way, so its grant would stay until its own probe.
   */
  private void leaveToOwner(Subscription subscription) {
    Subscription claim = claimOf(subscription.to);
    if (claim != null
        && claim.state() == Subscription.State.WAITING
        && subscription.state() == Subscription.State.GRANTED) {
      subscription.close();
    }
  }

  /** Returns the subscription to the prefix for which {@code to} was offered, or null. */
  private Subscription claimOf(SubscribeTo to) {
    return to.endsWhenIdle() ? open.get(to.claimKey()) : null;
  }

  private void checkExits() {
    slots.values().forEach(slot -> slot.subscription.checkExit());
    after(AbortSignal.EXIT_CHECK_EVERY, this::checkExits);
  }

  private void admit(Subscription subscription) {
    Slot slot = new Slot(subscription);
    slots.put(subscription.number, slot);
    ask(slot);
    leaveIfClosed(slot);
  }

  private boolean isAskable(Slot slot) {
    return isOpen()
        && slot.phase == Phase.ABSENT
        && slots.containsKey(slot.subscription.number)
        && (slot.interrupted || !slot.subscription.isClosed());
  }

  /** Subscribes on the current stream, after reading the receiver's position. */
  private void ask(Slot slot) {
    if (!isAskable(slot) || slot.readingPosition) {
      return;
    }
    if (slot.stuckAt != null && slot.subscription.isBusy()) {
      after(ASK_AGAIN_AFTER, () -> ask(slot));
      return;
    }
    if (!slot.subscription.to.readsPosition() || slot.subscription.isClosed()) {
      toSubscribe.add(slot);
      return;
    }
    slot.readingPosition = true;
    if (slot.unreadSince == null) {
      slot.unreadSince = lease.now().nanos();
    }
    readPosition(
        slot,
        stored -> {
          slot.readingPosition = false;
          slot.unreadSince = null;
          slot.subscription.stored = stored;
          toSubscribe.add(slot);
        },
        () -> {
          slot.readingPosition = false;
          if (lease.now().nanos() - slot.unreadSince >= UNREAD_MAX) {
            slot.unreadSince = null;
            giveUpPrefix(slot.subscription.to);
          }
          ask(slot);
        });
  }

  /**
   * Runs one of the two on the loop: the first with the position or null, the second a while after
   * a failure.
   */
  private void readPosition(
      Slot slot, java.util.function.Consumer<Position> onRead, Runnable onFailure) {
    SubscribeTo to = slot.subscription.to;
    dispatcher.callbacks.execute(() -> {
      try {
        Position stored = to.readPosition();
        queries.worked();
        post(() -> {
          troubles.end(slot.subscription);
          onRead.accept(stored);
        });
      } catch (Throwable e) {
        queries.failed();
        warnings.warn("the position for " + to + " will be read again after " + Log.withoutText(e));
        post(() -> {
          if (slots.containsKey(slot.subscription.number)) {
            troubles.report(
                slot.subscription,
                "cannot read the position for " + to + ": " + e.getClass().getName());
            after(ASK_AGAIN_AFTER, onFailure);
          }
        });
      }
    });
  }

  /**
   * Subscribes without reading the position, so that the cluster keeps hearing why the receiver
   * fails.
   */
  private void lineUpAgain(Slot slot) {
    if (slot.subscription.isBusy()) {
      after(ASK_AGAIN_AFTER, () -> lineUpAgain(slot));
    } else if (isAskable(slot) && !slot.readingPosition) {
      toSubscribe.add(slot);
    }
  }

  /** A receiver works again once it is past its delivery, or as a standby can read its position. */
  private void checkRecovery(Slot slot) {
    if (slot.stuckAt == null) {
      return;
    }
    Position handled = slot.subscription.handled();
    boolean isPast =
        handled != null && (!handled.sameHistory(slot.stuckAt) || handled.includes(slot.stuckAt));
    if (isPast || slot.subscription.isClosed()) {
      slot.stuckAt = null;
      troubles.end(slot.subscription);
    } else if (slot.subscription.state() == Subscription.State.WAITING) {
      readPosition(slot, _ -> slot.stuckAt = null, () -> checkRecovery(slot));
    } else {
      after(ASK_AGAIN_AFTER, () -> checkRecovery(slot));
    }
  }

  /**
   * Takes the next step for a closed subscription. An interrupted one first subscribes again, to
   * acknowledge and to return its grant.
   */
  private void leaveIfClosed(Slot slot) {
    if (!slot.subscription.isClosed() || !slot.subscription.letGo()) {
      return;
    }
    slot.letGo = true;
    unsubscribe(slot);
    if (slot.phase == Phase.ABSENT && !slot.interrupted) {
      remove(slot);
    }
  }

  private void remove(Slot slot) {
    Subscription subscription = slot.subscription;
    slots.remove(subscription.number);
    toSubscribe.remove(slot);
    troubles.end(subscription);
    complete(subscription);
    Queue<Subscription> line = lines.get(subscription.to.key());
    line.remove();
    while (!line.isEmpty() && line.peek().isClosed()) {
      complete(line.remove());
    }
    if (line.isEmpty()) {
      lines.remove(subscription.to.key());
    } else {
      admit(line.peek());
    }
    offers.left(subscription);
  }

  private void complete(Subscription subscription) {
    numbers.release(subscription.number);
    if (subscription.failure().isEmpty()) {
      dispatcher.callbacks.execute(() -> subscription.ended.complete(null));
    }
  }

  private void fail(Slot slot, OrdoException failure) {
    slot.interrupted = false;
    fail(slot.subscription, failure);
    leaveIfClosed(slot);
  }

  private void fail(Subscription subscription, OrdoException failure) {
    open.remove(subscription.to.key(), subscription);
    if (!subscription.failed(failure)) {
      return;
    }
    if (subscription.to.onFailure == null) {
      warnings.warn(
          "the subscription to " + subscription.to + " has ended: " + failure.getMessage());
      if (unhandledFailure == null) {
        unhandledFailure = failure;
        dispatcher.callbacks.execute(() -> outcome.completeExceptionally(failure));
      }
    } else {
      dispatcher.callbacks.execute(() -> subscription.to.onFailure.accept(failure));
    }
    dispatcher.callbacks.execute(() -> subscription.ended.completeExceptionally(failure));
  }

  @Override
  void tick(long now) {
    abortOverdue();
    if (!closing) {
      return;
    }
    boolean allLeft = slots.isEmpty() && unanswered.isEmpty();
    if (allLeft
        || (!isOpen()
            && now - returnBy >= 0
            && slots.values().stream().allMatch(slot -> slot.letGo))) {
      stop(null);
    }
  }

  private void abortOverdue() {
    if (oldest != null && lease.mustAbort(oldest)) {
      aborts.warn(
          "aborting deliveries: the cluster has not confirmed the grants in time, and another consumer may get them");
      checkLeases();
    }
  }

  private void checkLeases() {
    oldest = null;
    slots.values().forEach(slot -> checkLease(slot.subscription));
  }

  private void checkLease(Subscription subscription) {
    Lease.Stamp confirmed = subscription.checkLease();
    if (confirmed != null && (oldest == null || confirmed.nanos() - oldest.nanos() < 0)) {
      oldest = confirmed;
    }
  }

  @Override
  boolean isHandlerThread() {
    return dispatcher.ownsCurrentThread();
  }

  @Override
  boolean wantsStream() {
    return !slots.isEmpty();
  }

  @Override
  void streamOpened(long now) {
    receivedAt = now;
    heartbeatSentAt = now - HEARTBEAT_EVERY;
    slots.values().forEach(this::ask);
  }

  @Override
  DeliverRequest nextFrame(long now) {
    boolean heartbeatDue =
        now - heartbeatSentAt
            >= (lease.mayBegin(lease.confirmed()) ? HEARTBEAT_EVERY : HEARTBEAT_WITHOUT_LEASE);
    if (!heartbeatDue
        && toSubscribe.isEmpty()
        && toAnswer.isEmpty()
        && toUnsubscribe.isEmpty()
        && !offers.hasYields()
        && !queries.hasRequests()) {
      return null;
    }
    DeliverRequest.Builder frame = DeliverRequest.newBuilder();
    for (Iterator<Slot> waiting = toSubscribe.iterator();
        waiting.hasNext() && frame.getSubscribeCount() < Wire.FRAME_SUBSCRIPTIONS_MAX;
        waiting.remove()) {
      Slot slot = waiting.next();
      if (isAskable(slot)) {
        slot.phase = Phase.ASKED;
        frame.addSubscribe(request(slot));
      }
    }
    offers.takeYields(frame);
    queries.takeRequests(frame);
    // A subscription adds up to two answers.
    int answersMax = Wire.FRAME_SUBSCRIPTIONS_MAX - 2;
    while (!toUnsubscribe.isEmpty()
        && frame.getAnswersCount() <= answersMax
        && frame.getUnsubscribeCount() < Wire.FRAME_SUBSCRIPTIONS_MAX) {
      Subscription leaving = toUnsubscribe.remove().subscription;
      leaving.takeAnswers(frame);
      leaving.revoked(Subscription.State.CONNECTING);
      frame.addUnsubscribe(leaving.number);
    }
    while (!toAnswer.isEmpty() && frame.getAnswersCount() <= answersMax) {
      toAnswer.remove().takeAnswers(frame);
    }
    unanswered.addAll(frame.getAnswersList());
    if (heartbeatDue) {
      heartbeatSentAt = now;
      heartbeats.add(new Heartbeat(++heartbeat, lease.now()));
      frame.setHeartbeat(heartbeat);
    }
    return frame.build();
  }

  private Subscribe.Builder request(Slot slot) {
    Subscription subscription = slot.subscription;
    if (subscription.to.positionStore != null) {
      queries.subscribedWithStore();
    }
    Subscribe.Builder request =
        Subscribe.newBuilder()
            .setSubscription(subscription.number)
            .setDestination(subscription.destination())
            .setConsumerId(consumerId)
            .setName(name)
            .setReceiver(subscription.to.receiver)
            .setStoresPositions(subscription.to.positionStore != null)
            .setCredits(subscription.to.credits)
            .setCreditBytes(subscription.to.creditBytes);
    if (subscription.to.discovery != null) {
      return request.setPrefix(subscription.to.discovery.prefix);
    }
    request.setInterface(subscription.interfaceName());
    if (subscription.to.endsWhenIdle()) {
      request.setIdleMs(IDLE_AFTER_MILLIS);
    }
    Position position = positionOf(subscription);
    if (position != null) {
      request.setPosition(position.toWire());
    }
    return request;
  }

  @Override
  void received(DeliverResponse frame, long now) throws Refusal {
    // An echo must not revive a grant whose deadline has passed, or one that this frame ends.
    abortOverdue();
    frame.getStatesList().forEach(this::onState);
    onEcho(frame.getHeartbeat(), now);
    for (DeliveryOuterClass.Offer offer : frame.getOffersList()) {
      Slot slot = slots.get(offer.getSubscription());
      if (slot != null && slot.subscription.to.discovery != null) {
        offers.received(slot.subscription, offer);
      }
    }
    if (frame.getPositionQueriesCount() > 0) {
      queries.received(frame.getPositionQueriesList());
    }
    for (Deliveries deliveries : frame.getDeliveriesList()) {
      for (DeliveryOuterClass.Delivery delivery : deliveries.getDeliveriesList()) {
        if (!delivery.hasMessage() && !delivery.hasSkip()) {
          throw Refusal.local(Status.Code.INTERNAL, "the node sent a delivery without content");
        }
      }
      Slot slot = slots.get(deliveries.getSubscription());
      if (slot != null) {
        slot.subscription.received(deliveries);
      }
    }
    for (AnswerResult result : frame.getResultsList()) {
      onResult(result);
    }
  }

  private void onEcho(long number, long now) {
    while (!heartbeats.isEmpty() && heartbeats.peek().number <= number) {
      Heartbeat echoed = heartbeats.remove();
      if (echoed.number == number) {
        receivedAt = now;
        lease.confirm(echoed.sent);
        checkLeases();
      }
    }
  }

  private void onState(DeliveryOuterClass.SubscriptionState state) {
    Slot slot = slots.get(state.getSubscription());
    if (slot == null || slot.phase == Phase.ABSENT) {
      return;
    }
    slot.interrupted = false;
    if (state.hasEnded()) {
      onEnded(slot, state.getEnded());
      return;
    }
    if (slot.phase == Phase.LEAVING) {
      return;
    }
    slot.phase = Phase.CONFIRMED;
    if (state.hasGranted()) {
      slot.subscription.granted(state.getGranted(), positionOf(slot.subscription));
      leaveToOwner(slot.subscription);
      checkLease(slot.subscription);
    } else if (state.hasOwned()) {
      slot.subscription.owned();
    } else {
      slot.subscription.revoked(Subscription.State.WAITING);
      if (slot.subscription.to.discovery != null) {
        slots.values().forEach(other -> leaveToOwner(other.subscription));
      }
    }
    leaveIfClosed(slot);
  }

  private void onEnded(Slot slot, SubscriptionEnded ended) {
    Subscription subscription = slot.subscription;
    Refusal refusal = Refusal.ofItem(ended.getReasonValue(), ended.getText());
    boolean hasLeft = slot.phase == Phase.LEAVING;
    slot.phase = Phase.ABSENT;
    subscription.revoked(Subscription.State.CONNECTING);
    if (subscription.isClosed()) {
      leaveIfClosed(slot);
    } else if (hasLeft) {
      after(ASK_AGAIN_AFTER, () -> lineUpAgain(slot));
    } else if (subscription.to.endsWhenIdle() && ended.getReasonValue() == 0) {
      // The destination is idle, or its prefix has passed to another consumer.
      if (slot.stuckAt != null && subscription.to.readsPosition()) {
        // It stays until its store can be read, so that the health keeps showing the failure.
        slot.stuckAt = null;
        ask(slot);
      } else {
        subscription.close();
      }
    } else if (refusal.reason == Reason.POSITION
        && (offers.forgetPosition(subscription.to) || subscription.forgetPosition())) {
      // The interface may have been created again. If the receiver's own position is wrong too, the
      // next try fails.
      ask(slot);
    } else if (refusal.reason == Reason.EPOCH
        || refusal.reason == Reason.REPLACED
        || refusal.isTransient()) {
      if (refusal.reason == Reason.NODE_FULL || refusal.reason == Reason.RATE_LIMITED) {
        refusals.warn(
            "the subscription to "
                + subscription.to
                + " was refused, and will be tried again: "
                + refusal.getMessage());
      }
      // Only a stream that this consumer gave up can have replaced it, because each consumer draws
      // its own id.
      after(ASK_AGAIN_AFTER, () -> ask(slot));
    } else {
      fail(slot, new RefusedException(refusal));
    }
  }

  private void onResult(AnswerResult result) throws Refusal {
    DeliveryOuterClass.Answer answer = unanswered.poll();
    if (answer == null) {
      throw Refusal.local(
          Status.Code.INTERNAL, "the node sent more results than there were answers");
    }
    Slot slot = slots.get(answer.getSubscription());
    if (result.getReasonValue() == 0
        || slot == null
        || !slot.subscription.isEpoch(answer.getEpoch())) {
      return;
    }
    Refusal refusal = Refusal.ofItem(result.getReasonValue(), result.getText());
    warnings.warn(
        "the answer for sequence "
            + answer.getSequence()
            + " of "
            + slot.subscription.to
            + " was refused: "
            + refusal.getMessage());
    switch (refusal.reason) {
      case CAP_REACHED ->
          slot.subscription.answerAgain(
              answer.getSequence(), Answer.unavailable(CAP_PAUSE, result.getText()));
      // Roles are per interface, so the other subscriptions continue.
      case PERMISSION_DENIED -> fail(slot, new RefusedException(refusal));
      // A new stream resumes after the last delivery handled.
      default -> throw refusal;
    }
  }

  @Override
  long silentNanos(long now) {
    return now - receivedAt;
  }

  @Override
  void streamEnded(long now) {
    returnBy = now + RETURN_WITHIN;
    toSubscribe.clear();
    toUnsubscribe.clear();
    unanswered.clear();
    heartbeats.clear();
    offers.streamEnded();
    queries.streamEnded();
    for (Slot slot : List.copyOf(slots.values())) {
      slot.interrupted |=
          slot.subscription.streamEnded()
              || (slot.phase == Phase.LEAVING && slot.subscription.failure().isEmpty());
      slot.phase = Phase.ABSENT;
      leaveIfClosed(slot);
    }
  }

  @Override
  void refusedForGood(Refusal refusal) {
    OrdoException failure = refusal.unexecuted();
    List.copyOf(slots.values()).forEach(slot -> fail(slot, failure));
  }

  @Override
  void cleanUp(Refusal why) {
    if (closing && !slots.isEmpty()) {
      Log.LOGGER.log(
          Level.WARNING,
          "closed without returning "
              + slots.size()
              + " grants; their last deliveries may be repeated");
    }
    for (Queue<Subscription> line : lines.values()) {
      for (Subscription subscription : line) {
        if (closing) {
          subscription.revoked(Subscription.State.ENDED);
          complete(subscription);
        } else {
          fail(subscription, new OutcomeUnknownException(why));
        }
      }
    }
    OrdoException failure = closing ? unhandledFailure : new OutcomeUnknownException(why);
    dispatcher.callbacks.execute(() -> {
      if (failure == null) {
        outcome.complete(null);
      } else {
        outcome.completeExceptionally(failure);
      }
    });
    dispatcher.shutdown();
  }
}
