package io.ordo.bridge;

import io.ordo.Admin;
import io.ordo.OrdoClient;
import io.ordo.OrdoException;
import io.ordo.admin.InterfaceConfig;
import io.ordo.admin.InterfaceInfo;
import io.ordo.bridge.Config.Route;
import io.ordo.bridge.Config.Send;
import jakarta.jms.Connection;
import jakarta.jms.InvalidClientIDException;
import jakarta.jms.JMSException;
import jakarta.jms.Session;
import java.io.PrintStream;
import java.time.Duration;
import java.util.List;
import java.util.Optional;

/** Creates what routes need before their first start: lock interfaces, tokens and positions. */
final class InitCommand {
  /** Bridges that find no position have the client id for a moment at each try. */
  private static final Duration CLIENT_ID_WAIT = Duration.ofSeconds(10);

  private static final Duration CLIENT_ID_PAUSE = Duration.ofMillis(200);

  /** Long enough for a cluster that is still starting, as it may be in a deployment script. */
  private static final Duration ORDO_TIMEOUT = Duration.ofMinutes(1);

  private final Config config;
  private final Admin admin;
  private final Broker broker;
  private final PrintStream out;
  private final PrintStream err;

  InitCommand(Config config, OrdoClient client, Broker broker, PrintStream out, PrintStream err) {
    this.config = config;
    this.admin = client.admin().timeout(ORDO_TIMEOUT);
    this.broker = broker;
    this.out = out;
    this.err = err;
  }

  /** Tries every route, and returns whether all succeeded. */
  boolean run(List<Route> routes) throws InterruptedException {
    Thread.currentThread().setContextClassLoader(broker.loader());
    boolean succeeded = true;
    for (Route route : routes) {
      try {
        if (route.lock() == null) {
          out.println(route.name() + ": needs nothing");
        } else {
          markLock(route, createLock(route));
        }
        boolean newFence =
            route.lock() != null && route.lock().fenceQueue() != null && createFence(route);
        if (route instanceof Send send) {
          createPosition(send, newFence);
        }
      } catch (JMSException | RouteException | RuntimeException e) {
        err.println("error: " + route.name() + ": " + broker.describe(e));
        succeeded = false;
      }
    }
    return succeeded;
  }

  private InterfaceInfo createLock(Route route) throws RouteException {
    String name = route.lock().interfaceName();
    try {
      Optional<InterfaceInfo> found = admin.findInterface(name);
      if (found.isPresent()) {
        out.println(route.name() + ": the lock interface " + name + " exists");
        return found.get();
      }
      InterfaceInfo lock =
          admin.ensureInterface(
              name, InterfaceConfig.builder().managedBy(Config.LOCK_MANAGER).build());
      out.println(route.name() + ": created the lock interface " + name);
      return lock;
    } catch (OrdoException e) {
      throw new RouteException("cannot create the lock interface " + name + ": " + e.getMessage());
    }
  }

  /** A route works without the mark, so a failure is only reported. */
  private void markLock(Route route, InterfaceInfo lock) {
    String name = lock.name();
    if (lock.config().managedBy().equals(Config.LOCK_MANAGER)) {
      return;
    }
    try {
      admin.updateInterface(name, config -> config.managedBy(Config.LOCK_MANAGER));
      out.println(route.name() + ": marked " + name + " as a lock");
    } catch (OrdoException e) {
      if (name.startsWith(Config.LOCK_PREFIX)) {
        out.println(route.name() + ": " + name + " is not marked, but its name shows it as a lock");
      } else {
        err.println(
            ("warning: %s: cannot mark %s as a lock: %s. Until init has marked it, ordo apply"
                    + " --prune can delete it, and ordo status does not report a stopped bridge")
                .formatted(route.name(), name, e.getMessage()));
      }
    }
  }

  /** Returns false if the token was created before. */
  private boolean createFence(Route route) throws JMSException, RouteException {
    Connection connection = broker.connect(null);
    try {
      connection.start();
      boolean created = new Fence(broker, connection, route).create();
      String result =
          created
              ? "%s: created the fence's token on %s"
              : "%s: the fence's token on %s was created before";
      out.println(result.formatted(route.name(), route.lock().fenceQueue()));
      return created;
    } finally {
      broker.close(connection);
    }
  }

  /** A route that is only gaining a fence keeps its position. */
  private void createPosition(Send route, boolean newFence)
      throws JMSException, RouteException, InterruptedException {
    Connection connection = connect(route.lock().clientId());
    try {
      connection.start();
      if (route.lock().fenceQueue() != null) {
        new Fence(broker, connection, route).take();
      }
      Thread.sleep(config.timing().settle().toMillis());
      Session session = connection.createSession(true, Session.SESSION_TRANSACTED);
      StateQueue state = new StateQueue(session, broker.queue(session, route.stateQueue()), route);
      if (newFence && state.exists()) {
        out.println(route.name() + ": the position on " + route.stateQueue() + " exists");
        return;
      }
      state.initialize();
      out.println(route.name() + ": created the position on " + route.stateQueue());
    } finally {
      broker.close(connection);
    }
  }

  /** With the route's client id, no bridge can be hiding the position in an open transaction. */
  private Connection connect(String clientId)
      throws JMSException, RouteException, InterruptedException {
    // Tries are counted, because one slow connection could use up the whole time.
    long tries = CLIENT_ID_WAIT.plus(config.timing().settle()).dividedBy(CLIENT_ID_PAUSE);
    while (true) {
      try {
        return broker.connect(clientId);
      } catch (InvalidClientIDException e) {
        if (--tries == 0) {
          throw new RouteException(
              "a running bridge has the client id " + clientId + " and may be using the position");
        }
        Thread.sleep(CLIENT_ID_PAUSE.toMillis());
      }
    }
  }
}
