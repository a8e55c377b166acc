package io.ordo.bridge;

import io.ordo.Answer;
import io.ordo.Batch;
import io.ordo.Consumer;
import io.ordo.Delivery;
import io.ordo.OrdoClient;
import io.ordo.Position;
import io.ordo.Skip;
import io.ordo.bridge.Config.Send;
import io.ordo.bridge.Config.SkipMarkers;
import io.ordo.bridge.RouteStatus.Counter;
import jakarta.jms.DeliveryMode;
import jakarta.jms.Destination;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;

/**
 * Destination to queue: sends deliveries and their positions in one local transaction, and then
 * acknowledges them.
 *
 * <p>The only other answer is the hold for a broker that has lost commits. On a failure the route
 * unsubscribes, which costs no attempts, and the next activation learns from the state queue
 * whether the last commit happened.
 */
final class SendRoute implements RouteWork {
  private static final int REPLY_DESTINATIONS_MAX = 1_000;

  /** Some providers ask the broker each time that a destination is named. */
  private final Map<String, Optional<Destination>> replyDestinations = new HashMap<>();

  private final Config config;
  private final Send route;
  private final OrdoClient client;
  private final RouteStatus status;
  private final SendBudget budget;

  /**
   * Where each interface stood before this process first committed for it, in case the broker loses
   * its whole position.
   */
  private final Map<String, Position> beganAfter;

  private Activation activation;
  private Session session;
  private MessageProducer producer;
  private StateQueue state;
  private int incarnation;
  private boolean confirming;

  SendRoute(
      Config config,
      Send route,
      OrdoClient client,
      RouteStatus status,
      SendBudget budget,
      Map<String, Position> beganAfter) {
    this.beganAfter = beganAfter;
    this.budget = budget;
    this.config = config;
    this.route = route;
    this.client = client;
    this.status = status;
  }

  @Override
  public void run(Activation activation) throws JMSException, RouteException, InterruptedException {
    this.activation = activation;
    session = activation.transactedSession();
    state = new StateQueue(session, activation.queue(session, route.stateQueue()), route);
    try {
      state.load();
    } catch (RouteException e) {
      // An operator will make a new position, which says nothing about lost commits.
      beganAfter.clear();
      throw e;
    }
    producer = session.createProducer(activation.queue(session, route.queue()));
    producer.setDeliveryMode(DeliveryMode.PERSISTENT);
    ScheduledExecutorService timer = Executors.newSingleThreadScheduledExecutor();
    var _ =
        timer.scheduleWithFixedDelay(
            () -> budget.check(activation, status), 1, 1, TimeUnit.SECONDS);
    try (Consumer consumer = client.consumer().name("jms-bridge " + route.name()).start();
        Subscriptions subscriptions = new Subscriptions(config, route, client, consumer, state)) {
      subscriptions.start();
      while (!activation.isStopping()) {
        activation.awaitMayBegin();
        subscriptions.problem().ifPresentOrElse(status::setBlocked, status::setActive);
        try (Batch batch = consumer.poll(route.batch(), Duration.ofMillis(Activation.POLL_MS))) {
          List<Delivery> left = withoutBehind(batch);
          while (!left.isEmpty() && batch.mayBegin() && !activation.isStopping()) {
            List<Delivery> part = left.subList(0, budget.fitting(left));
            // A broker blocks the sender without an error while the queue is full.
            status.setBackPressure();
            transfer(part, subscriptions.names());
            budget.committed();
            part.forEach(batch::ack);
            left = left.subList(part.size(), left.size());
          }
        }
      }
    } finally {
      timer.shutdownNow();
      budget.rolledBack();
    }
  }

  /**
   * Holds the interfaces of which the broker has lost commits, and returns the others' deliveries.
   */
  private List<Delivery> withoutBehind(Batch batch) {
    Set<String> compared = new HashSet<>();
    Set<String> behind = new HashSet<>();
    for (Delivery delivery : batch.deliveries()) {
      String name = delivery.interfaceName();
      if (!compared.add(name)) {
        continue;
      }
      Optional<Answer> hold = knownPosition(delivery).flatMap(delivery::answerIfBehind);
      if (hold.isPresent()) {
        Log.warn(
            "route %s: the broker's position for %s is not the expected one; see ordo status"
                .formatted(route.name(), name));
        batch.answer(delivery, hold.get());
        behind.add(name);
      }
    }
    return batch.deliveries().stream()
        .filter(delivery -> !behind.contains(delivery.interfaceName()))
        .toList();
  }

  private Optional<Position> knownPosition(Delivery delivery) {
    Position next = delivery.position();
    Optional<Position> stored = Optional.ofNullable(state.position(delivery.interfaceName()));
    return delivery.expectsPosition()
        ? stored
            .filter(position -> position.interfaceId().equals(next.interfaceId()))
            .or(() -> Optional.of(new Position(next.interfaceId(), next.incarnation(), 0)))
        : stored.or(() -> Optional.ofNullable(beganAfter.get(delivery.interfaceName())));
  }

  private void transfer(List<Delivery> deliveries, Set<String> existing)
      throws JMSException, RouteException {
    List<Delivery> fresh = new ArrayList<>();
    for (Delivery delivery : deliveries) {
      checkIncarnation(delivery.position());
      if (!isCovered(delivery.position(), state.position(delivery.interfaceName()))) {
        fresh.add(delivery);
      }
    }
    status.add(Counter.DUPLICATES, deliveries.size() - fresh.size());
    if (fresh.isEmpty()) {
      return;
    }
    state.begin();
    Map<String, Position> moved = new HashMap<>();
    int skips = 0;
    for (Delivery delivery : fresh) {
      if (!delivery.isSkip() || route.skipMarkers() == SkipMarkers.SEND) {
        send(delivery);
      }
      if (state.position(delivery.interfaceName()) == null
          && !moved.containsKey(delivery.interfaceName())) {
        Position first = delivery.position();
        beganAfter.putIfAbsent(
            delivery.interfaceName(),
            new Position(first.interfaceId(), first.incarnation(), first.sequence() - 1));
      }
      skips += delivery.isSkip() ? 1 : 0;
      moved.put(delivery.interfaceName(), delivery.position());
    }
    activation.check();
    state.commit(moved, existing);
    if (beganAfter.size() > existing.size()) {
      beganAfter.keySet().retainAll(existing);
    }
    status.add(Counter.TRANSACTIONS, 1);
    status.add(Counter.MESSAGES, fresh.size() - skips);
    status.add(Counter.SKIP_MARKERS, skips);
  }

  /** Whether a stored position, which may be null, proves that the queue has the delivery. */
  static boolean isCovered(Position delivery, Position stored) {
    return stored != null
        && stored.interfaceId().equals(delivery.interfaceId())
        && stored.incarnation() == delivery.incarnation()
        && stored.sequence() >= delivery.sequence();
  }

  /**
   * Across a restore, only the position given at subscribing prevents duplicates. It may have been
   * read while a commit was in flight, so the route starts over with the positions as they are now.
   */
  private void checkIncarnation(Position position) throws RouteException {
    if (incarnation != 0 && incarnation != position.incarnation()) {
      throw new RouteException("the cluster was restored; reading the position again");
    }
    incarnation = position.incarnation();
  }

  private void send(Delivery delivery) throws RouteException {
    try {
      budget.sending(delivery);
      confirmSends(budget.isUnproven());
      producer.send(toMessage(delivery));
    } catch (JMSException | RuntimeException e) {
      throw activation.fail(
          "cannot send sequence %d of %s to %s"
              .formatted(delivery.sequence(), delivery.interfaceName(), route.queue()),
          e);
    }
  }

  /**
   * ActiveMQ Classic stops reading a connection whose unconfirmed send meets a full queue, so that
   * it can never be rolled back. A send with a timeout is confirmed, and blocks only its caller.
   */
  private void confirmSends(boolean wanted) {
    if (confirming == wanted) {
      return;
    }
    confirming = wanted;
    Object real = JavaxAdapter.unwrap(producer);
    if (real.getClass().getName().equals("org.apache.activemq.ActiveMQMessageProducer")) {
      try {
        real.getClass()
            .getMethod("setSendTimeout", int.class)
            .invoke(real, wanted ? Integer.MAX_VALUE : 0);
      } catch (ReflectiveOperationException e) {
        throw new IllegalStateException("cannot set the provider's send timeout", e);
      }
    }
  }

  private Message toMessage(Delivery delivery) throws JMSException {
    Message message;
    if (delivery.isSkip()) {
      Skip skip = delivery.skip().orElseThrow();
      message = Bodies.create(session, new byte[0], Map.of(), route.body(), route.charset());
      message.setStringProperty("OrdoSkipReason", skip.reason().name());
      message.setBooleanProperty("OrdoDeadLetter", skip.deadLetter());
    } else {
      message = Outbound.create(session, delivery, route.body(), route.charset());
      message.setLongProperty("OrdoOrigin", delivery.origin());
      Map<String, Object> extras = Extras.parse(delivery.headers());
      if (extras.get(Extras.REPLY_TO) instanceof String replyTo) {
        setReplyTo(message, replyTo);
      }
      // A number below 1 would close the interface's group at the broker.
      if (route.groupId() && extras.get(Extras.GROUP_SEQ) instanceof Integer number && number > 0) {
        message.setIntProperty(Extras.GROUP_SEQ, number);
      }
    }
    if (route.groupId()) {
      message.setStringProperty(Headers.GROUP_ID, delivery.interfaceName());
    }
    message.setIntProperty("OrdoIncarnation", delivery.position().incarnation());
    Outbound.identify(message, delivery.interfaceName(), delivery.sequence(), delivery.messageId());
    return message;
  }

  /** A destination that the broker does not know, or no longer, must not stop the route. */
  private void setReplyTo(Message message, String name) throws JMSException {
    if (replyDestinations.size() >= REPLY_DESTINATIONS_MAX) {
      replyDestinations.clear();
    }
    Optional<Destination> destination = replyDestinations.computeIfAbsent(name, this::destination);
    if (destination.isPresent()) {
      message.setJMSReplyTo(destination.get());
    } else {
      message.setStringProperty("OrdoReplyTo", name);
    }
  }

  private Optional<Destination> destination(String name) {
    try {
      if (name.startsWith(Extras.QUEUE)) {
        return Optional.of(session.createQueue(name.substring(Extras.QUEUE.length())));
      }
      return name.startsWith(Extras.TOPIC)
          ? Optional.of(session.createTopic(name.substring(Extras.TOPIC.length())))
          : Optional.empty();
    } catch (JMSException | RuntimeException e) {
      return Optional.empty();
    }
  }
}
