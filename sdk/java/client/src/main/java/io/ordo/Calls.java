package io.ordo;

import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.time.Duration;
import java.util.concurrent.TimeUnit;

/** Unary calls, with the search for the leader and the retries that are safe. */
final class Calls {
  /** What may be repeated after an unknown outcome, and which nodes serve the call. */
  enum Kind {
    READ,
    READ_ANYWHERE,
    /** Repeated only if it certainly was not executed. */
    CHANGE,
    REPEATABLE,
    /** Like {@link #REPEATABLE}, but back-pressure is an error. */
    REPEATABLE_WITHOUT_WAITING;

    boolean isRead() {
      return this == READ || this == READ_ANYWHERE;
    }
  }

  private Calls() {}

  static <Q, R> R call(
      Cluster cluster,
      Kind kind,
      MethodDescriptor<Q, R> method,
      Q request,
      Duration timeout,
      Metadata extra) {
    if (cluster.isClosed()) {
      throw new IllegalStateException("the client is closed");
    }
    long total = Settings.nanos("timeout", timeout);
    long deadline = System.nanoTime() + total;
    LeaderFinder finder = new LeaderFinder(cluster);
    Refusal last = Refusal.local(Status.Code.DEADLINE_EXCEEDED, "no node was reached");
    boolean inDoubt = false;
    while (pause(finder.pauseNanos(), deadline)) {
      String address = finder.next();
      long left = deadline - System.nanoTime();
      try {
        R response =
            attempt(
                cluster,
                address,
                method,
                request,
                kind.isRead() ? Math.min(left, total / 3) : left,
                extra);
        if (kind != Kind.READ_ANYWHERE) {
          finder.succeeded(address);
        }
        return response;
      } catch (Refusal refusal) {
        boolean unknown =
            !kind.isRead()
                && !refusal.isCertainlyUnexecuted()
                && (refusal.reason == Reason.UNSPECIFIED
                    || refusal.reason == Reason.OUTCOME_UNKNOWN);
        if (!refusal.isTransient()
            || (kind == Kind.REPEATABLE_WITHOUT_WAITING && refusal.isBackPressure())) {
          // A denial comes before deduplication, so it says nothing about an earlier try.
          throw inDoubt && refusal.isAboutCredentials()
              ? new OutcomeUnknownException(refusal)
              : new RefusedException(refusal);
        }
        finder.failed(address, refusal);
        if (kind == Kind.CHANGE && !refusal.isCertainlyUnexecuted()) {
          throw unknown ? new OutcomeUnknownException(refusal) : new RefusedException(refusal);
        }
        inDoubt |= unknown;
        last = refusal;
        if (finder.isRefusedEverywhere()) {
          break;
        }
      }
    }
    throw inDoubt ? new OutcomeUnknownException(last) : new UnsentException(finder.cause(last));
  }

  /** Calls one node once. An interrupt ends the call, and stays set. */
  static <Q, R> R attempt(
      Cluster cluster,
      String address,
      MethodDescriptor<Q, R> method,
      Q request,
      long timeoutNanos,
      Metadata extra)
      throws Refusal {
    Connection connection = cluster.shared(address);
    NodeStream<Q, R> call = new NodeStream<>(connection, method, extra, () -> {});
    try {
      call.send(request);
      call.halfClose();
      R response = call.next(timeoutNanos);
      if (response != null) {
        return response;
      }
      call.cancel();
      throw Refusal.local(
          Status.Code.DEADLINE_EXCEEDED,
          address
              + " did not respond within "
              + TimeUnit.NANOSECONDS.toMillis(timeoutNanos)
              + " ms");
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      call.cancel();
      throw Refusal.local(Status.Code.CANCELLED, "the thread was interrupted");
    } catch (Refusal refusal) {
      refusal.unsent = !call.mayHaveBeenSent();
      if (refusal.reason == Reason.UNSPECIFIED || refusal.isAboutCredentials()) {
        cluster.discard(connection);
      }
      throw refusal;
    }
  }

  /** Sleeps, and returns false if the deadline has passed or the thread is interrupted. */
  private static boolean pause(long nanos, long deadline) {
    try {
      TimeUnit.NANOSECONDS.sleep(Math.min(nanos, deadline - System.nanoTime()));
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
    return deadline - System.nanoTime() > 0 && !Thread.currentThread().isInterrupted();
  }
}
