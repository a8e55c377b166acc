package io.ordo.bridge;

import io.ordo.Grant;
import jakarta.jms.Connection;
import jakarta.jms.JMSException;
import jakarta.jms.Queue;
import jakarta.jms.Session;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.BooleanSupplier;

/**
 * One period in which this bridge runs a route: one broker connection under one grant.
 *
 * <p>After any failure, the connection is closed and a new activation starts from what the broker
 * and Ordo have stored. No session is ever rolled back and used again, because providers differ in
 * how they then order rolled-back and prefetched messages.
 */
final class Activation implements AutoCloseable {
  /** The longest that a route blocks before it checks whether it must stop. */
  static final long POLL_MS = 100;

  private static final long CLOSE_WAIT_MS = 5_000;

  private final Broker broker;
  private final Connection connection;
  private final Grant grant;
  private final BooleanSupplier stopping;
  private final AtomicReference<String> endedBy = new AtomicReference<>();
  private final CountDownLatch ended = new CountDownLatch(1);
  private final CountDownLatch closed = new CountDownLatch(1);
  private final List<Session> sessions = new CopyOnWriteArrayList<>();
  private volatile Runnable beforeClose = () -> {};
  private volatile boolean sessionsFirst;

  /** The grant is null for a route without a lock. */
  Activation(Broker broker, Connection connection, Grant grant, BooleanSupplier stopping) {
    this.broker = broker;
    this.connection = connection;
    this.grant = grant;
    this.stopping = stopping;
  }

  void start() throws JMSException {
    endIfGrantLost();
    connection.setExceptionListener(e -> fail("the connection to the broker failed", e));
    connection.start();
  }

  void endIfGrantLost() {
    if (grant != null && grant.isLost()) {
      end("the grant of the lock was lost");
    }
  }

  Session transactedSession() throws JMSException {
    return remember(connection.createSession(true, Session.SESSION_TRANSACTED));
  }

  Session plainSession() throws JMSException {
    return remember(connection.createSession(false, Session.AUTO_ACKNOWLEDGE));
  }

  private Session remember(Session session) {
    sessions.add(session);
    return session;
  }

  /**
   * Makes the sessions from this object end before the connection's others. A provider closes them
   * in any order, and could free the fence's token while it still holds the route's messages.
   */
  void closeSessionsFirst() {
    sessionsFirst = true;
  }

  Queue queue(Session session, String name) throws JMSException, RouteException {
    return broker.queue(session, name);
  }

  /** Sets what must happen before the broker can give this route's messages to another bridge. */
  void beforeClose(Runnable action) {
    beforeClose = action;
  }

  /** Whether the route should finish what it has and return. */
  boolean isStopping() {
    return stopping.getAsBoolean();
  }

  boolean hasEnded() {
    return endedBy.get() != null;
  }

  /** Whether no other bridge can have the route now or in the next moments. */
  boolean mayBegin() {
    return !hasEnded() && (grant == null || grant.mayBegin());
  }

  void awaitMayBegin() throws RouteException, InterruptedException {
    while (!mayBegin()) {
      sleep(Duration.ofMillis(10));
    }
  }

  void check() throws RouteException {
    if (hasEnded()) {
      throw new RouteException(endedBy.get());
    }
  }

  void sleep(Duration time) throws RouteException, InterruptedException {
    if (ended.await(time.toMillis(), TimeUnit.MILLISECONDS)) {
      check();
    }
  }

  /** Ends the activation because of a failure of the provider, and returns the first cause. */
  RouteException fail(String what, Exception cause) {
    end(what + ": " + broker.describe(cause));
    return new RouteException(endedBy.get());
  }

  /** May be called from any thread, and does not block. */
  void end(String why) {
    if (endedBy.compareAndSet(null, why)) {
      ended.countDown();
      // The route's own thread may be stuck in the provider, and closing can block too.
      Thread closer = new Thread(this::closeConnection, "ordo-bridge-close");
      closer.setDaemon(true);
      closer.start();
    }
  }

  @Override
  public void close() {
    end("the route has stopped");
    try {
      if (!closed.await(CLOSE_WAIT_MS, TimeUnit.MILLISECONDS)) {
        Log.warn("the broker has not confirmed that a connection is closed");
      }
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  private void closeConnection() {
    Thread.currentThread().setContextClassLoader(broker.loader());
    try {
      beforeClose.run();
      if (sessionsFirst) {
        sessions.forEach(broker::close);
      }
    } finally {
      broker.close(connection);
      closed.countDown();
    }
  }
}
