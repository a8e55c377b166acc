package io.ordo;

import static java.util.Objects.requireNonNull;

import com.google.common.util.concurrent.Uninterruptibles;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLParameters;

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
  private final Map<StreamLoop<?, ?>, Runnable> handlers = new ConcurrentHashMap<>();

  private final Map<StreamLoop<?, ?>, Runnable> producers = new ConcurrentHashMap<>();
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
   * Drains this client's workers, closes its consumers, then its producers. Called by a handler, it
   * does not wait.
   *
   * @throws OrdoException if messages or reports were left without a result
   */
  @Override
  public void close() {
    synchronized (this) {
      closed = true;
    }
    if (handlers.keySet().stream().anyMatch(StreamLoop::isHandlerThread)) {
      var _ = inBackground(this::close);
      return;
    }
    Queue<OrdoException> failures = new ConcurrentLinkedQueue<>();
    // All drain at once, so that their timeouts do not add up.
    handlers.values().stream()
        .map(close -> inBackground(() -> close(close, failures)))
        .toList()
        .forEach(Uninterruptibles::joinUninterruptibly);
    producers.values().forEach(close -> close(close, failures));
    cluster.close();
    if (!failures.isEmpty()) {
      throw failures.remove();
    }
  }

  private static void close(Runnable close, Queue<OrdoException> failures) {
    try {
      close.run();
    } catch (OrdoException e) {
      failures.add(e);
    }
  }

  private static Thread inBackground(Runnable task) {
    Thread thread = new Thread(task, "ordo-close");
    thread.setDaemon(false);
    thread.start();
    return thread;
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
    Map<StreamLoop<?, ?>, Runnable> parts = isProducer ? producers : handlers;
    parts.put(loop, close);
    var _ = loop.ended.whenComplete((done, failure) -> parts.remove(loop));
    // Workers and consumers keep the JVM alive.
    loop.start(/* daemon= */ isProducer);
  }

  @Override
  public String toString() {
    return "OrdoClient" + cluster.addresses();
  }

  /** Settings of a client. Certificate and token files are read again for each new connection. */
  public static final class Builder {
    private final List<OrdoObserver> observers = new ArrayList<>();
    private Map<String, String> environment = Map.of();
    private List<String> addresses;
    private Path ca;
    private Path certificate;
    private Path key;
    private TlsSettings.Store trustStore;
    private TlsSettings.Store keyStore;
    private TlsSettings.Given sslContext;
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

    /**
     * Turns TLS on, and trusts the certificates in this PKCS #12 or JKS file. Excludes {@link #ca}.
     */
    public Builder trustStore(Path file, char[] password) {
      trustStore =
          new TlsSettings.Store(
              requireNonNull(file, "trustStore"), requireNonNull(password, "password"));
      return this;
    }

    /**
     * Presents the client certificate in this PKCS #12 or JKS file, whose key has the file's
     * password. Excludes {@link #certificate}.
     */
    public Builder keyStore(Path file, char[] password) {
      keyStore =
          new TlsSettings.Store(
              requireNonNull(file, "keyStore"), requireNonNull(password, "password"));
      return this;
    }

    /**
     * Turns TLS on with this initialized context, which excludes the CA, the certificate and the
     * stores. The nodes' names are still verified.
     */
    public Builder sslContext(SSLContext context) {
      requireNonNull(context, "sslContext");
      return sslContext(() -> context, new SSLParameters());
    }

    /**
     * Like {@link #sslContext(SSLContext)}, for a context that is replaced while the client runs.
     *
     * @param contexts is asked for each new connection, and returns the same instance until that is
     *     replaced
     * @param limits the cipher suites and protocols, or where they are null the context's defaults;
     *     its other parameters are not used
     */
    public Builder sslContext(Supplier<SSLContext> contexts, SSLParameters limits) {
      sslContext =
          new TlsSettings.Given(
              requireNonNull(contexts, "contexts"),
              new SSLParameters(limits.getCipherSuites(), limits.getProtocols()));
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

    /** Adds an observer of all producers, workers and consumers of the client. */
    public Builder observer(OrdoObserver observer) {
      observers.add(requireNonNull(observer, "observer"));
      return this;
    }

    /**
     * Creates the client without connecting.
     *
     * @throws IllegalArgumentException if a setting is invalid or a file is unusable
     */
    public OrdoClient build() {
      TlsSettings tls = tls();
      boolean tokenInCode = token != null || tokenFile != null;
      Path secretFile = tokenInCode ? tokenFile : path(null, "ORDO_TOKEN_FILE");
      String secret = tokenInCode ? token : variable("ORDO_TOKEN").orElse(null);
      if (secretFile != null && secret != null) {
        throw new IllegalArgumentException(
            "ORDO_TOKEN and ORDO_TOKEN_FILE are both set; unset one");
      }
      String name = serverName != null ? serverName : variable("ORDO_SERVER_NAME").orElse(null);
      if (name != null && (!tls.isOn() || !name.matches("[\\w.:-]+"))) {
        throw new IllegalArgumentException(
            "serverName \"" + name + "\" must be a host name, and needs the CA to be set");
      }
      return new OrdoClient(
          new Cluster(
              addresses != null
                  ? addresses
                  : split(variable("ORDO_CLUSTER").orElse("127.0.0.1:7400")),
              new Credentials(tls, secretFile, secret),
              name,
              allowPlaintextToken,
              minIncarnation != null
                  ? minIncarnation
                  : variable("ORDO_MIN_INCARNATION").map(Builder::incarnation).orElse(1),
              observers));
    }

    private TlsSettings tls() {
      Path caFile = trustStore != null || sslContext != null ? ca : path(ca, "ORDO_CA");
      boolean identityInCode = keyStore != null || sslContext != null;
      Path certificateFile = identityInCode ? certificate : path(certificate, "ORDO_CERT");
      Path keyFile = identityInCode ? key : path(key, "ORDO_KEY_FILE");
      if ((certificateFile == null) != (keyFile == null)) {
        throw new IllegalArgumentException("ORDO_CERT and ORDO_KEY_FILE must be set together");
      }
      return new TlsSettings(caFile, certificateFile, keyFile, trustStore, keyStore, sslContext);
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
