package io.ordo;

import com.google.common.net.HostAndPort;
import com.google.common.net.InetAddresses;
import io.grpc.Metadata;
import io.grpc.Status;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.regex.Pattern;
import ordo.v1.Admin.GetClusterStatusRequest;
import ordo.v1.AdminServiceGrpc;

/**
 * What all parts of one client know about the cluster: its addresses, its leader and its
 * incarnation.
 */
final class Cluster {
  private static final int ADDRESSES_MAX = 64;
  private static final Pattern HOST = Pattern.compile("[\\w.:%-]+");
  private static final Duration LEARN_MAX = Duration.ofSeconds(10);

  final Credentials credentials;

  /** The name expected in the nodes' certificates, or null for their hosts. */
  final String serverName;

  final List<OrdoObserver> observers;
  final Log nodeWarnings = new Log();
  final Resolver resolver = new Resolver();

  /** Added to the timeouts of streams, for tests that script a node. */
  volatile long graceNanos;

  /** The leader that a node has last named, and why the last try there got no response, or null. */
  record Hint(String leader, String failure) {}

  private final boolean loopbackOnly;
  private final AtomicInteger incarnation;
  private final Pool background = new Pool("ordo-members", 1);
  private final Map<String, Connection> shared = new HashMap<>();
  private volatile List<String> addresses;
  private volatile boolean closed;
  private String leader;
  private Hint hint = new Hint("", null);
  private String askedForMembers;

  Cluster(
      List<String> addresses,
      Credentials credentials,
      String serverName,
      boolean allowPlaintextToken,
      int minIncarnation,
      List<OrdoObserver> observers) {
    this.observers = List.copyOf(observers);
    this.credentials = credentials;
    this.serverName = serverName;
    this.loopbackOnly = credentials.hasPlaintextToken() && !allowPlaintextToken;
    this.incarnation = new AtomicInteger(minIncarnation);
    this.addresses = addresses.stream().distinct().toList();
    Settings.range("the number of addresses", this.addresses.size(), 1, ADDRESSES_MAX);
    this.addresses.forEach(this::check);
  }

  /**
   * Parses an address, and throws {@link IllegalArgumentException} if this client must not connect
   * to it.
   */
  HostAndPort check(String address) {
    HostAndPort parsed = parse(address);
    String host = parsed.getHost();
    boolean loopback =
        host.equalsIgnoreCase("localhost")
            || (InetAddresses.isInetAddress(host)
                && InetAddresses.forString(host).isLoopbackAddress());
    if (loopbackOnly && !loopback) {
      throw new IllegalArgumentException(
          "a token is not sent in plaintext to "
              + address
              + ", which is not a loopback address; set the CA of the nodes' certificates to use TLS");
    }
    return parsed;
  }

  private static HostAndPort parse(String address) {
    String problem = "address \"" + address + "\" must be host:port, with a port from 1 to 65535";
    HostAndPort parsed;
    try {
      parsed = HostAndPort.fromString(address);
    } catch (IllegalArgumentException e) {
      throw new IllegalArgumentException(problem, e);
    }
    if (parsed.getPortOrDefault(0) == 0 || !HOST.matcher(parsed.getHost()).matches()) {
      throw new IllegalArgumentException(problem);
    }
    return parsed;
  }

  List<String> addresses() {
    return addresses;
  }

  int incarnation() {
    return incarnation.get();
  }

  /** Records a node's incarnation, and refuses the node if this client has seen a higher one. */
  void admit(String address, int seen) throws Refusal {
    int highest = incarnation.accumulateAndGet(seen, Math::max);
    if (seen < highest) {
      throw Refusal.ofItem(
          Reason.OLD_INCARNATION,
          address
              + " has incarnation "
              + seen
              + ", but this client has seen "
              + highest
              + "; stop the nodes of the cluster from before the restore");
    }
  }

  /** Returns the last known leader, or null. */
  synchronized String leader() {
    return leader;
  }

  /** Returns the leader, or the first node while no leader is known. */
  HostAndPort server() {
    try {
      return parse(Objects.requireNonNullElse(leader(), addresses.get(0)));
    } catch (IllegalArgumentException invalidHint) {
      return parse(addresses.get(0));
    }
  }

  synchronized void setLeader(String address) {
    leader = address;
  }

  synchronized Hint hint() {
    return hint;
  }

  /** Records the end of a try: a refusal, or null for success. */
  synchronized void tried(String address, Refusal refusal) {
    if (refusal == null) {
      hint = new Hint(hint.leader, null);
    } else if (!refusal.leader.isEmpty() && !refusal.leader.equals(hint.leader)) {
      hint = new Hint(refusal.leader, null);
    } else if (address.equals(hint.leader)) {
      hint = new Hint(address, refusal.reason == Reason.UNSPECIFIED ? refusal.text : null);
    }
  }

  /** Adds to the text of a connection's failure that DNS fails too, if it does. */
  String explain(String address, String text) {
    try {
      String trouble = resolver.trouble(parse(address).getHost());
      return trouble == null ? text : text + "; " + trouble;
    } catch (IllegalArgumentException invalidHint) {
      return text;
    }
  }

  synchronized void forgetLeader(String address) {
    if (address.equals(leader)) {
      leader = null;
    }
  }

  /**
   * Asks a new leader for the other members, so that one address is enough to survive a failover.
   */
  synchronized void learnMembers(String address) {
    if (address.equals(askedForMembers) || closed) {
      return;
    }
    askedForMembers = address;
    learn(address);
    background.execute(() -> {
      try {
        var status =
            Calls.attempt(
                this,
                address,
                AdminServiceGrpc.getGetClusterStatusMethod(),
                GetClusterStatusRequest.getDefaultInstance(),
                LEARN_MAX.toNanos(),
                new Metadata());
        if (!status.getIsAtNewAddress()) {
          status.getNodesList().forEach(node -> learn(node.getPublicAddress()));
        }
        // DNS may be down by the time that another node leads.
        for (String known : addresses) {
          var _ = resolver.resolve(parse(known).getHost());
        }
      } catch (Refusal e) {
        Log.LOGGER.log(Level.DEBUG, () -> "the members are unknown: " + e.getMessage());
        askAgain();
      }
    });
  }

  private synchronized void askAgain() {
    askedForMembers = null;
  }

  private synchronized void learn(String address) {
    if (addresses.size() >= ADDRESSES_MAX || addresses.contains(address)) {
      return;
    }
    try {
      check(address);
    } catch (IllegalArgumentException e) {
      Log.LOGGER.log(Level.DEBUG, () -> "ignoring a member: " + e.getMessage());
      return;
    }
    List<String> more = new ArrayList<>(addresses);
    more.add(address);
    addresses = List.copyOf(more);
  }

  /** Returns the connection that unary calls to this node share. */
  Connection shared(String address) throws Refusal {
    synchronized (shared) {
      if (closed) {
        Refusal refusal = Refusal.local(Status.Code.FAILED_PRECONDITION, "the client is closed");
        refusal.unsent = true;
        throw refusal;
      }
      Connection connection = shared.get(address);
      if (connection == null) {
        connection = Connection.open(this, address);
        shared.put(address, connection);
      }
      return connection;
    }
  }

  /**
   * Makes the next call connect again, at once and with the current credentials. Calls in progress
   * continue.
   */
  void discard(Connection connection) {
    synchronized (shared) {
      shared.remove(connection.address, connection);
    }
    connection.channel.shutdown();
  }

  boolean isClosed() {
    return closed;
  }

  void close() {
    synchronized (shared) {
      closed = true;
      shared.values().forEach(connection -> connection.channel.shutdownNow());
      shared.clear();
    }
    background.shutdown();
    resolver.close();
  }
}
