package io.ordo;

import static java.util.Objects.requireNonNull;

import java.nio.file.Path;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * The entry point: a client of one cluster. It is thread-safe, connects when first needed, and
 * follows leader changes.
 *
 * <pre>{@code
 * try (OrdoClient ordo = OrdoClient.connect("127.0.0.1:7400")) {
 *   Producer producer = ordo.producer().start();
 *   long sequence = producer.send("orders", Message.of("hello")).sequence();
 * }
 * }</pre>
 */
public final class OrdoClient implements AutoCloseable {
  private final Cluster cluster;

  /** How to close each running part. Producers come last, because handlers may still send. */
  private final Set<Runnable> handlers = ConcurrentHashMap.newKeySet();

  private final Set<Runnable> producers = ConcurrentHashMap.newKeySet();
  private boolean closed;

  private OrdoClient(Cluster cluster) {
    this.cluster = cluster;
  }

  /** Creates a client without TLS or a token. Each address is {@code host:port} of any node. */
  public static OrdoClient connect(String... addresses) {
    return builder().addresses(addresses).build();
  }

  /**
   * Creates a client from the variables that the command line uses; see {@link
   * Builder#environment}.
   */
  public static OrdoClient fromEnvironment() {
    return builder().environment().build();
  }

  /** Returns a builder whose default address is 127.0.0.1:7400. */
  public static Builder builder() {
    return new Builder();
  }

  /** Returns the builder of a producer. */
  public Producer.Builder producer() {
    return new Producer.Builder(this);
  }

  /** Returns the builder of a worker. */
  public Worker.Builder worker() {
    return new Worker.Builder(this);
  }

  /** Returns the builder of a consumer. */
  public Consumer.Builder consumer() {
    return new Consumer.Builder(this);
  }

  /** Returns the administrative calls. */
  public Admin admin() {
    return new Admin(new Caller(cluster));
  }

  /** Returns the calls that build a message from parts. */
  public Orders orders() {
    return new Orders(new Caller(cluster));
  }

  /**
   * Watches the interfaces whose names begin with {@code prefix}, after a stored cursor, {@link
   * Watch#FROM_START} or {@link Watch#FROM_NOW}. The caller must close it.
   */
  public Watch watch(String prefix, String cursor) {
    return new Watch(cluster, prefix, cursor);
  }

  /**
   * Returns the highest incarnation seen. It is 1 until the cluster is restored; nodes with a lower
   * one are not used.
   */
  public int incarnation() {
    return cluster.incarnation();
  }

  /**
   * Drains this client's workers, closes its consumers, then its producers.
   *
   * @throws OrdoException if messages or reports were left without a result
   */
  @Override
  public void close() {
    synchronized (this) {
      closed = true;
    }
    OrdoException first = null;
    for (Set<Runnable> parts : List.of(handlers, producers)) {
      for (Runnable close : parts) {
        try {
          close.run();
        } catch (OrdoException e) {
          first = first == null ? e : first;
        }
      }
    }
    cluster.close();
    if (first != null) {
      throw first;
    }
  }

  Cluster cluster() {
    return cluster;
  }

  /** Starts a part's loop, and closes the part together with this client. */
  synchronized void start(StreamLoop<?, ?> loop, Runnable close) {
    if (closed) {
      throw new IllegalStateException("the client is closed");
    }
    boolean isProducer = loop instanceof ProducerLoop;
    Set<Runnable> parts = isProducer ? producers : handlers;
    parts.add(close);
    var unused = loop.ended.whenComplete((done, failure) -> parts.remove(close));
    // Workers and consumers keep the JVM alive.
    loop.start(/* daemon= */ isProducer);
  }

  @Override
  public String toString() {
    return "OrdoClient" + cluster.addresses();
  }

  /** Settings of a client. Certificate and token files are read again for each new connection. */
  public static final class Builder {
    private Map<String, String> environment = Map.of();
    private List<String> addresses;
    private Path ca;
    private Path certificate;
    private Path key;
    private String serverName;
    private String token;
    private Path tokenFile;
    private boolean allowPlaintextToken;
    private Integer minIncarnation;

    private Builder() {}

    /**
     * Takes what is not set in code from ORDO_CLUSTER (addresses, separated by commas), ORDO_CA,
     * ORDO_CERT, ORDO_KEY_FILE, ORDO_SERVER_NAME, ORDO_TOKEN_FILE or ORDO_TOKEN, and
     * ORDO_MIN_INCARNATION. An empty variable counts as unset.
     */
    public Builder environment() {
      return environment(System.getenv());
    }

    Builder environment(Map<String, String> variables) {
      environment = variables;
      return this;
    }

    /** Sets {@code host:port} of one or more nodes. The client learns the others. */
    public Builder addresses(String... addresses) {
      return addresses(List.of(addresses));
    }

    /** Sets {@code host:port} of one or more nodes. The client learns the others. */
    public Builder addresses(Collection<String> addresses) {
      this.addresses = split(String.join(",", addresses));
      return this;
    }

    /** Turns TLS on, and trusts the CAs in this PEM file. */
    public Builder ca(Path file) {
      ca = requireNonNull(file, "ca");
      return this;
    }

    /**
     * Presents a client certificate with its unencrypted PKCS #8 key, both PEM files as {@code ordo
     * cert} writes them.
     */
    public Builder certificate(Path certificate, Path key) {
      this.certificate = requireNonNull(certificate, "certificate");
      this.key = requireNonNull(key, "key");
      return this;
    }

    /** Expects this name in the certificate of every node, instead of the host in its address. */
    public Builder serverName(String name) {
      serverName = Settings.name("serverName", name, 1);
      return this;
    }

    /** Sends this token, instead of any token set before. */
    public Builder token(String token) {
      this.token = requireNonNull(token, "token");
      tokenFile = null;
      return this;
    }

    /** Sends the token in this file, instead of any token set before. */
    public Builder tokenFile(Path file) {
      tokenFile = requireNonNull(file, "tokenFile");
      token = null;
      return this;
    }

    /**
     * Allows a token without TLS beyond loopback, for networks that encrypt by themselves. Default:
     * false.
     */
    public Builder allowPlaintextToken(boolean allow) {
      allowPlaintextToken = allow;
      return this;
    }

    /**
     * Uses no node with a lower incarnation. A client that starts after a restore cannot otherwise
     * tell old nodes from new ones.
     */
    public Builder minIncarnation(int incarnation) {
      minIncarnation = Settings.range("minIncarnation", incarnation, 1, Integer.MAX_VALUE);
      return this;
    }

    /**
     * Creates the client without connecting.
     *
     * @throws IllegalArgumentException if a setting is invalid or a file is unusable
     */
    public OrdoClient build() {
      Path caFile = path(ca, "ORDO_CA");
      Path certificateFile = path(certificate, "ORDO_CERT");
      Path keyFile = path(key, "ORDO_KEY_FILE");
      if ((certificateFile == null) != (keyFile == null)) {
        throw new IllegalArgumentException("ORDO_CERT and ORDO_KEY_FILE must be set together");
      }
      boolean tokenInCode = token != null || tokenFile != null;
      Path secretFile = tokenInCode ? tokenFile : path(null, "ORDO_TOKEN_FILE");
      String secret = tokenInCode ? token : variable("ORDO_TOKEN").orElse(null);
      if (secretFile != null && secret != null) {
        throw new IllegalArgumentException(
            "ORDO_TOKEN and ORDO_TOKEN_FILE are both set; unset one");
      }
      String name = serverName != null ? serverName : variable("ORDO_SERVER_NAME").orElse(null);
      if (name != null && (caFile == null || !name.matches("[\\w.:-]+"))) {
        throw new IllegalArgumentException(
            "serverName \"" + name + "\" must be a host name, and needs the CA to be set");
      }
      return new OrdoClient(
          new Cluster(
              addresses != null
                  ? addresses
                  : split(variable("ORDO_CLUSTER").orElse("127.0.0.1:7400")),
              new Credentials(caFile, certificateFile, keyFile, secretFile, secret),
              name,
              allowPlaintextToken,
              minIncarnation != null
                  ? minIncarnation
                  : variable("ORDO_MIN_INCARNATION").map(Builder::incarnation).orElse(1)));
    }

    private Optional<String> variable(String name) {
      return Optional.ofNullable(environment.get(name)).filter(value -> !value.isEmpty());
    }

    private Path path(Path inCode, String name) {
      return inCode != null ? inCode : variable(name).map(Path::of).orElse(null);
    }

    private static List<String> split(String addresses) {
      return Arrays.stream(addresses.split(",", -1)).map(String::strip).toList();
    }

    private static int incarnation(String text) {
      if (!text.matches("[1-9][0-9]{0,8}")) {
        throw new IllegalArgumentException(
            "ORDO_MIN_INCARNATION is \"" + text + "\"; allowed: 1 to 999999999");
      }
      return Integer.parseInt(text);
    }
  }
}
