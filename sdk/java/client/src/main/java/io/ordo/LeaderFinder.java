package io.ordo;

import io.grpc.Status;
import java.lang.System.Logger.Level;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;

/**
 * One search for the leader: follows a hint at once, and otherwise tries the nodes in turn with a
 * bounded back-off.
 */
final class LeaderFinder {
  private static final long PAUSE_MIN = TimeUnit.MILLISECONDS.toNanos(10);
  private static final long PAUSE_SHORT_MAX = TimeUnit.MILLISECONDS.toNanos(100);
  private static final long PAUSE_LONG_MAX = TimeUnit.SECONDS.toNanos(2);

  /** Pauses stay short for this long, which covers an election. */
  private static final long SHORT_PAUSES = TimeUnit.SECONDS.toNanos(10);

  /** The end of a stream that lasted this long restarts the back-off. */
  private static final long LIVED = TimeUnit.SECONDS.toNanos(1);

  private final Cluster cluster;

  /** Hints followed since the last pause, because two nodes can name each other. */
  private final Set<String> followed = new HashSet<>();

  private final Map<String, Refusal> handshakes = new HashMap<>();
  private int cursor = ThreadLocalRandom.current().nextInt(1 << 16);
  private int failures;
  private long retryAfter;
  private String hint;
  private Long failingSince;
  private Long succeededAt;

  LeaderFinder(Cluster cluster) {
    this.cluster = cluster;
  }

  /** Returns the time to wait before {@link #next}. */
  long pauseNanos() {
    if (failingSince == null) {
      failingSince = System.nanoTime();
    }
    int nodes = cluster.addresses().size();
    if (hint != null || failures < nodes) {
      return 0;
    }
    followed.clear();
    // Handshakes are expensive, and no election helps if most nodes refuse them.
    boolean mayBeElection = failingNanos() < SHORT_PAUSES && 2 * handshakes.size() <= nodes;
    long max = mayBeElection ? PAUSE_SHORT_MAX : PAUSE_LONG_MAX;
    long pause = Math.min(Math.max(PAUSE_MIN << Math.min(failures - nodes, 10), retryAfter), max);
    return ThreadLocalRandom.current().nextLong(pause / 2, pause + 1);
  }

  String next() {
    String address = hint != null ? hint : cluster.leader();
    hint = null;
    if (address != null) {
      return address;
    }
    List<String> addresses = cluster.addresses();
    cursor = (cursor + 1) % addresses.size();
    return addresses.get(cursor);
  }

  long failingNanos() {
    return failingSince == null ? 0 : System.nanoTime() - failingSince;
  }

  /** Restarts the search, because what waited for it was given up. */
  void gaveUp() {
    failingSince = null;
    handshakes.clear();
  }

  /** Records that a node served a call that any node serves. */
  void reached(String address) {
    cluster.credentials.accepted();
    if (succeededAt == null) {
      succeededAt = System.nanoTime();
      gaveUp();
      cluster.learnMembers(address);
    }
  }

  /** Records that a node responded as the leader. */
  void succeeded(String address) {
    if (succeededAt == null) {
      cluster.tried(address, null);
      cluster.setLeader(address);
      reached(address);
    }
  }

  /** Records the end of a try or of a stream. */
  void failed(String address, Refusal refusal) {
    if (refusal.reason == Reason.UNSPECIFIED) {
      refusal.text = cluster.explain(address, refusal.text);
    }
    Cluster.Hint last = cluster.hint();
    if (last.failure() != null && last.leader().equals(refusal.leader)) {
      refusal.text += "; the leader cannot be reached: " + last.failure();
    }
    cluster.tried(address, refusal);
    Log.LOGGER.log(Level.DEBUG, () -> "no leader at " + address + ": " + refusal.getMessage());
    boolean old = refusal.reason == Reason.OLD_INCARNATION;
    if (refusal.handshakeRefused || old) {
      cluster.nodeWarnings.warn(refusal.getMessage());
    }
    if (refusal.handshakeRefused && !refusal.hasNewCredentials) {
      if (cluster.addresses().contains(address)) {
        handshakes.put(address, refusal);
      }
    } else if (refusal.reason != Reason.UNSPECIFIED) {
      handshakes.remove(address);
    }
    // A leader that ended a stream and still leads is the right node for the next try.
    if (succeededAt == null
        || refusal.reason == Reason.NOT_LEADER
        || refusal.code == Status.Code.DEADLINE_EXCEEDED
        || old) {
      cluster.forgetLeader(address);
    }
    if (succeededAt != null && System.nanoTime() - succeededAt >= LIVED) {
      failures = 0;
      followed.clear();
    }
    succeededAt = null;
    failures++;
    retryAfter = TimeUnit.MILLISECONDS.toNanos(refusal.retryAfterMillis);
    if (!refusal.leader.isEmpty()
        && !refusal.leader.equals(address)
        && followed.add(refusal.leader)) {
      hint = refusal.leader;
      cluster.setLeader(hint);
    }
  }

  /**
   * Returns true if TLS has failed with every known node, for a reason that waiting does not
   * remove.
   */
  boolean isRefusedEverywhere() {
    return handshakes.size() == cluster.addresses().size();
  }

  /**
   * Chooses the error to report. A failed handshake says more than a node that is down or does not
   * lead.
   */
  Refusal cause(Refusal last) {
    boolean vague =
        last.isTransient()
            && (last.reason == Reason.UNSPECIFIED || last.reason == Reason.NOT_LEADER);
    return vague ? handshakes.values().stream().findFirst().orElse(last) : last;
  }
}
