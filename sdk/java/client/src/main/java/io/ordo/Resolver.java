package io.ordo;

import com.google.common.net.HostAndPort;
import com.google.common.net.InetAddresses;
import io.grpc.EquivalentAddressGroup;
import io.grpc.NameResolver;
import io.grpc.Status;
import io.grpc.StatusOr;
import java.lang.System.Logger.Level;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.UnknownHostException;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/**
 * Resolves the nodes' names, and keeps their last addresses for when DNS fails or hangs.
 *
 * <p>Every new connection asks the JVM again. A lookup cannot be canceled, so each name has one at
 * a time. An answer that comes too late for one connection serves the next.
 */
final class Resolver {
  private static final int NAMES_MAX = 64;

  /** How long after its start connections wait for a lookup, if the name has no addresses yet. */
  private static final long RESOLVE_MILLIS = 1500;

  /** The same if it has some. Workers have 200 ms to reach a new leader. */
  private static final long REFRESH_MILLIS = 50;

  interface Dns {
    InetAddress[] lookUp(String name) throws UnknownHostException;
  }

  /** Tests replace it. */
  volatile Dns dns = InetAddress::getAllByName;

  private final Pool lookups = new Pool("ordo-dns", NAMES_MAX);
  private final Map<String, Host> hosts = new LinkedHashMap<>();

  /** Returns the addresses of a host. If there are none, {@link #trouble} says why. */
  synchronized CompletableFuture<List<InetAddress>> resolve(String name) {
    if (InetAddresses.isInetAddress(name)) {
      return CompletableFuture.completedFuture(List.of(InetAddresses.forString(name)));
    }
    if (hosts.size() >= NAMES_MAX && !hosts.containsKey(name)) {
      Log.LOGGER.log(
          Level.WARNING, "forgetting an address: the nodes have more than " + NAMES_MAX + " names");
      hosts.remove(hosts.keySet().iterator().next());
    }
    return hosts.computeIfAbsent(name, Host::new).refresh();
  }

  /** Returns a sentence if the last lookup has failed or is unanswered, and otherwise null. */
  synchronized String trouble(String name) {
    Host host = hosts.get(name);
    return host == null ? null : host.trouble();
  }

  /** Returns what makes a gRPC channel use this resolver. */
  NameResolver.Factory factory(HostAndPort target) {
    return new NameResolver.Factory() {
      @Override
      public NameResolver newNameResolver(URI uri, NameResolver.Args args) {
        return new ChannelResolver(target, args);
      }

      @Override
      public String getDefaultScheme() {
        return "dns";
      }
    };
  }

  void close() {
    lookups.shutdown();
  }

  private final class Host {
    private final String name;
    private volatile List<InetAddress> addresses = List.of();
    private volatile String error;
    private volatile boolean running;

    /** Completes when the latest lookup ends or is late. Guarded by the resolver. */
    private CompletableFuture<List<InetAddress>> answer;

    Host(String name) {
      this.name = name;
    }

    CompletableFuture<List<InetAddress>> refresh() {
      if (!running) {
        running = true;
        long millis = addresses.isEmpty() ? RESOLVE_MILLIS : REFRESH_MILLIS;
        var next = new CompletableFuture<List<InetAddress>>();
        answer = next.completeOnTimeout(addresses, millis, TimeUnit.MILLISECONDS);
        lookups.execute(() -> lookUp(next));
      }
      return answer;
    }

    private void lookUp(CompletableFuture<List<InetAddress>> result) {
      try {
        addresses = List.of(dns.lookUp(name));
        error = null;
      } catch (UnknownHostException e) {
        String text = "DNS cannot resolve " + name + ": " + e.getMessage();
        if (error == null && !addresses.isEmpty()) {
          Log.LOGGER.log(Level.WARNING, text + "; its last addresses are used");
        }
        error = text;
      } finally {
        running = false;
        result.complete(addresses);
      }
    }

    String trouble() {
      boolean late = running && (answer.isDone() || addresses.isEmpty());
      return error == null && late ? "DNS has not answered for " + name : error;
    }
  }

  private final class ChannelResolver extends NameResolver {
    private final HostAndPort target;
    private final Args args;

    /** Null after the shutdown. Guarded by the channel's synchronization context. */
    private Listener2 listener;

    ChannelResolver(HostAndPort target, Args args) {
      this.target = target;
      this.args = args;
    }

    @Override
    public String getServiceAuthority() {
      return target.toString();
    }

    @Override
    public void start(Listener2 listener) {
      this.listener = listener;
      refresh();
    }

    @Override
    public void refresh() {
      var _ =
          resolve(target.getHost())
              .thenAcceptAsync(this::publish, args.getSynchronizationContext());
    }

    private void publish(List<InetAddress> addresses) {
      if (listener == null) {
        return;
      }
      List<EquivalentAddressGroup> groups =
          addresses.stream()
              .map(it -> new EquivalentAddressGroup(new InetSocketAddress(it, target.getPort())))
              .toList();
      if (groups.isEmpty()) {
        listener.onError(Status.UNAVAILABLE.withDescription("no address is known"));
      } else {
        listener.onResult2(
            ResolutionResult.newBuilder().setAddressesOrError(StatusOr.fromValue(groups)).build());
      }
    }

    @Override
    public void shutdown() {
      listener = null;
    }
  }
}
