package io.ordo;

import com.google.common.net.HostAndPort;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.netty.NettyChannelBuilder;
import java.util.concurrent.TimeUnit;

/** One connection to one node, with the credentials that were current when it was opened. */
final class Connection {
  private static final Metadata.Key<String> AUTHORIZATION =
      Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);
  private static final Metadata.Key<String> INCARNATION =
      Metadata.Key.of("ordo-incarnation", Metadata.ASCII_STRING_MARSHALLER);
  static final Metadata.Key<String> UNREACHABLE_LEADER =
      Metadata.Key.of("ordo-unreachable-leader", Metadata.ASCII_STRING_MARSHALLER);

  final String address;
  final ManagedChannel channel;
  private final Cluster cluster;
  private final Credentials.Snapshot credentials;

  // The replacement for nameResolverFactory is a registry that all clients would share.
  @SuppressWarnings("deprecation")
  private Connection(Cluster cluster, String address) {
    HostAndPort target = cluster.check(address);
    this.cluster = cluster;
    this.address = address;
    credentials = cluster.credentials.current();
    NettyChannelBuilder builder =
        NettyChannelBuilder.forAddress(target.getHost(), target.getPort())
            .nameResolverFactory(cluster.resolver.factory(target))
            .directExecutor()
            .disableRetry()
            .disableServiceConfigLookUp()
            .proxyDetector(_ -> null)
            .keepAliveTime(10, TimeUnit.SECONDS)
            .keepAliveTimeout(20, TimeUnit.SECONDS)
            .maxInboundMessageSize(Wire.RESPONSE_BYTES_MAX)
            .maxInboundMetadataSize(64 << 10);
    if (credentials.tls == null) {
      builder.usePlaintext();
    } else {
      builder.sslContext(credentials.tls);
    }
    if (cluster.serverName != null) {
      builder.overrideAuthority(
          HostAndPort.fromParts(cluster.serverName, target.getPort()).toString());
    }
    channel = builder.build();
  }

  static Connection open(Cluster cluster, String address) throws Refusal {
    try {
      return new Connection(cluster, address);
    } catch (IllegalArgumentException e) {
      // A leader hint can name an address that this client must not use.
      cluster.nodeWarnings.warn(e.getMessage());
      Refusal refusal = Refusal.local(Status.Code.UNAVAILABLE, e.getMessage());
      refusal.unsent = true;
      throw refusal;
    }
  }

  Metadata metadata() {
    Metadata metadata = new Metadata();
    metadata.put(INCARNATION, Integer.toString(cluster.incarnation()));
    if (credentials.token != null) {
      metadata.put(AUTHORIZATION, "Bearer " + credentials.token);
    }
    Cluster.Hint hint = cluster.hint();
    if (hint.failure() != null) {
      metadata.put(UNREACHABLE_LEADER, hint.leader());
    }
    return metadata;
  }

  /** Refuses a response from before the latest restore that this client knows. */
  void admit(int incarnation) throws Refusal {
    cluster.admit(address, incarnation);
  }

  static int incarnation(Metadata headers) {
    String value = headers.get(INCARNATION);
    return value != null && value.matches("[0-9]{1,10}")
        ? (int) Math.min(Long.parseLong(value), Integer.MAX_VALUE)
        : 1;
  }

  Refusal refusal(Status status, Metadata trailers) {
    Refusal refusal = Refusal.ofStatus(address, status, trailers);
    if (trailers.containsKey(INCARNATION)) {
      try {
        admit(incarnation(trailers));
      } catch (Refusal old) {
        return old;
      }
    }
    refusal.hasNewCredentials =
        refusal.isAboutCredentials() && cluster.credentials.current() != credentials;
    refusal.awaitsToken = !refusal.hasNewCredentials && cluster.credentials.awaitsRenewal(refusal);
    return refusal;
  }
}
