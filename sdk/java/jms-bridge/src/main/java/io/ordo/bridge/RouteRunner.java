package io.ordo.bridge;

import io.ordo.Consumer;
import io.ordo.Grant;
import io.ordo.Health;
import io.ordo.OrdoClient;
import io.ordo.OrdoException;
import io.ordo.Position;
import io.ordo.Reason;
import io.ordo.SubscribeTo;
import io.ordo.Subscription;
import io.ordo.bridge.Config.Lock;
import io.ordo.bridge.Config.Route;
import io.ordo.bridge.RouteStatus.Counter;
import jakarta.jms.Connection;
import jakarta.jms.InvalidClientIDException;
import jakarta.jms.JMSException;
import jakarta.jms.Session;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/**
 * The thread of one route: takes the lock, connects, runs the route, and starts over on failure.
 *
 * <p>The grant alone would not keep the order. A frozen bridge loses it while the broker still
 * holds messages for that bridge, so its successor would get later ones first. The route therefore
 * also has a fixed client id, which the broker refuses until it has dropped the old connection.
 */
final class RouteRunner {
  /** How long a state may last before it replaces what the status says. */
  static final Duration GRACE = Duration.ofSeconds(2);

  private final Config config;
  private final Route route;
  private final OrdoClient client;
  private final Broker broker;
  private final ClientIdProbe clientIds;
  private final RouteStatus status;
  private final PendingForwards forwards;
  private final ErrorReports reports;
  private final SendBudget budget;
  private final Map<String, Position> beganAfter = new HashMap<>();
  private final Thread thread;
  private final CountDownLatch stopping = new CountDownLatch(1);
  private volatile Activation current;
  private boolean failedLast;
  private boolean brokerInDoubt;

  RouteRunner(
      Config config, Route route, OrdoClient client, Broker broker, ClientIdProbe clientIds) {
    this.config = config;
    this.route = route;
    this.client = client;
    this.broker = broker;
    this.clientIds = clientIds;
    this.forwards =
        route instanceof Config.Receive receive && receive.forwardQueue() != null
            ? new PendingForwards(receive)
            : null;
    this.reports =
        route instanceof Config.Receive receive ? new ErrorReports(receive, client) : null;
    this.budget = route instanceof Config.Send send ? new SendBudget(send.batchBytes()) : null;
    this.status = new RouteStatus(route.name(), forwards != null);
    this.thread = new Thread(this::run, "ordo-bridge-" + route.name());
    thread.setContextClassLoader(broker.loader());
  }

  RouteStatus status() {
    return status;
  }

  /** Empty without forward_queue. */
  Optional<PendingForwards> forwards() {
    return Optional.ofNullable(forwards);
  }

  void start() {
    thread.start();
  }

  /** Asks the route to finish its transaction and stop. */
  void stop() {
    stopping.countDown();
  }

  /** Gives up what is in flight. */
  void abort() {
    Activation activation = current;
    if (activation != null) {
      activation.end("the bridge has stopped");
    }
  }

  void join(long deadlineNanos) throws InterruptedException {
    TimeUnit.NANOSECONDS.timedJoin(thread, deadlineNanos - System.nanoTime());
  }

  /** Empty until a try to connect has failed. The text stays the same from node to node. */
  static Optional<String> unreachable(Health health) {
    return health
        .cause()
        .map(OrdoException::reason)
        .map(why -> "Ordo cannot be reached" + (why == Reason.UNSPECIFIED ? "" : ": " + why));
  }

  private boolean isStopping() {
    return stopping.getCount() == 0;
  }

  private void run() {
    long minMs = config.timing().pauseMin().toMillis();
    long maxMs = config.timing().pauseMax().toMillis();
    long pauseMs = 0;
    try {
      while (!stopping.await(pauseMs, TimeUnit.MILLISECONDS)) {
        long started = System.nanoTime();
        long messages = status.count(Counter.MESSAGES);
        try {
          runOnce();
        } catch (JMSException | RouteException | RuntimeException e) {
          status.add(Counter.FAILURES, 1);
          status.setDown(broker.describe(e));
          failedLast = true;
        }
        boolean worked =
            status.count(Counter.MESSAGES) > messages
                || System.nanoTime() - started > TimeUnit.MINUTES.toNanos(1);
        pauseMs = worked ? minMs : Math.min(maxMs, Math.max(minMs, 2 * pauseMs));
      }
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  /** The lock is returned after a failure too, since the standby may not have the same problem. */
  private void runOnce() throws JMSException, RouteException, InterruptedException {
    Lock lock = route.lock();
    if (lock == null) {
      activate(null);
      return;
    }
    if (brokerInDoubt) {
      tryBroker();
    }
    try (Consumer consumer = client.consumer().name("jms-bridge " + route.name()).start()) {
      Subscription subscription =
          consumer.subscribe(SubscribeTo.of(lock.interfaceName()).credits(1));
      Optional<Grant> grant = awaitGrant(consumer, subscription);
      if (grant.isPresent()) {
        brokerInDoubt = true;
        grant.get().onLost(this::onGrantLost);
        if (reports != null) {
          reports.start(consumer);
        }
        do {
          activate(grant.get());
        } while (!isStopping());
      }
    }
  }

  /**
   * A route that could not run leaves its lock free, which the cluster reports. While another
   * bridge has the lock, the client id and the fence's token are rightly in use.
   */
  private void tryBroker() throws RouteException, InterruptedException {
    boolean isNext = isLockFree();
    if (isNext) {
      newWork().prepare();
    }
    Connection connection = connect(isNext ? route.lock().clientId() : null);
    try {
      // Some providers log in only now.
      connection.start();
      if (route.lock().fenceQueue() == null) {
        requireUniqueClientIds(connection);
      } else if (isNext) {
        new Fence(broker, connection, route).take();
      }
      if (isNext && route instanceof Config.Receive receive) {
        Session session = connection.createSession(true, Session.SESSION_TRANSACTED);
        session.createConsumer(broker.queue(session, receive.queue()), "OrdoProbe = 'no message'");
      }
      brokerInDoubt = false;
    } catch (JMSException | RuntimeException e) {
      throw cannotConnect(e);
    } finally {
      broker.close(connection);
    }
  }

  private boolean isLockFree() {
    try {
      return client
          .admin()
          .timeout(GRACE)
          .getInterface(route.lock().interfaceName())
          .destination("default")
          .holder()
          .isEmpty();
    } catch (OrdoException e) {
      // Subscribing to the lock reports the cause.
      return false;
    }
  }

  private void onGrantLost() {
    Activation activation = current;
    if (activation != null) {
      activation.endIfGrantLost();
    }
  }

  /** Empty if the bridge stops first. */
  private Optional<Grant> awaitGrant(Consumer consumer, Subscription lock)
      throws RouteException, InterruptedException {
    Subscription.State state = lock.state();
    long since = System.nanoTime();
    try {
      while (!isStopping()) {
        Optional<Grant> grant = lock.awaitGrant(Duration.ofMillis(Activation.POLL_MS));
        if (grant.isPresent()) {
          return grant;
        }
        if (state != lock.state()) {
          state = lock.state();
          since = System.nanoTime();
        }
        boolean lasting = System.nanoTime() - since > GRACE.toNanos();
        if (state == Subscription.State.WAITING && (lasting || !failedLast)) {
          status.setStandby();
        } else if (lasting) {
          unreachable(consumer.health()).ifPresent(status::setDown);
        }
      }
      return Optional.empty();
    } catch (OrdoException e) {
      String name = "the lock interface " + lock.interfaceName();
      throw new RouteException(
          e.reason() == Reason.UNKNOWN_INTERFACE
              ? name + " does not exist; create it, or run the bridge's init command"
              : "cannot subscribe to " + name + ": " + e.getMessage());
    }
  }

  private void activate(Grant grant) throws RouteException, InterruptedException {
    RouteWork work = newWork();
    work.prepare();
    Connection connection = connect(route.lock() == null ? null : route.lock().clientId());
    try (Activation activation = new Activation(broker, connection, grant, this::isStopping)) {
      current = activation;
      try {
        activation.start();
        if (grant != null) {
          Fence fence = takeFence(activation, connection);
          // A broker may free the client id or the token just before it rolls back the rest.
          activation.sleep(config.timing().settle());
          if (fence != null) {
            fence.checkSingle();
            fence.watch(activation);
          }
          activation.awaitMayBegin();
        }
        if (!isStopping()) {
          work.run(activation);
        }
      } catch (OrdoException e) {
        throw activation.fail("a call to Ordo failed", e);
      } catch (JMSException | RuntimeException e) {
        throw activation.fail("a call to the broker failed", e);
      }
    }
  }

  /** Null if the route has no fence. */
  private Fence takeFence(Activation activation, Connection connection)
      throws JMSException, RouteException, InterruptedException {
    if (route.lock().fenceQueue() != null) {
      Fence fence = new Fence(broker, connection, route);
      fence.take(activation);
      return fence;
    }
    requireUniqueClientIds(connection);
    return null;
  }

  /** Without a fence, only the client id keeps a standby from overtaking a frozen bridge. */
  private void requireUniqueClientIds(Connection connection)
      throws JMSException, RouteException, InterruptedException {
    // Artemis and Classic both have this name.
    String provider = connection.getMetaData().getJMSProviderName();
    if (!"ActiveMQ".equals(provider) && !clientIds.isRefused()) {
      throw new RouteException(
          ("%s accepts a client id that is in use, so a standby could overtake a frozen bridge; add"
                  + " fence_queue = \"%2$s.fence\" to the route, and run init --route %2$s")
              .formatted(provider, route.name()));
    }
  }

  private Connection connect(String clientId) throws RouteException {
    try {
      return broker.connect(clientId);
    } catch (InvalidClientIDException e) {
      throw new RouteException("the broker still has a connection with the client id " + clientId);
    } catch (JMSException | RuntimeException e) {
      throw cannotConnect(e);
    }
  }

  private RouteException cannotConnect(Exception cause) {
    return new RouteException("cannot connect to the broker: " + broker.describe(cause));
  }

  private RouteWork newWork() {
    if (route instanceof Config.Receive receive) {
      return new ReceiveRoute(config, receive, client, status, reports, forwards);
    }
    if (route instanceof Config.Send send) {
      return new SendRoute(config, send, client, status, budget, beganAfter);
    }
    return new StageRoute(config, (Config.Stage) route, client, status);
  }
}
