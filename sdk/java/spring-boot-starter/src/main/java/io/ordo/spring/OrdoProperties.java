package io.ordo.spring;

import io.ordo.Producer;
import java.time.Duration;
import java.util.List;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.ConstructorBinding;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.util.unit.DataSize;

/**
 * The {@code ordo.*} properties. The connection settings are named so that the variables of the
 * {@code ordo} command, such as {@code ORDO_CLUSTER} and {@code ORDO_TOKEN_FILE}, set them too.
 *
 * @param cluster Addresses of the nodes, as host:port. One is enough to find the others.
 * @param ca PEM file with the CA of the nodes' certificates. Turns TLS on.
 * @param cert PEM file with a client certificate. Needs ordo.key-file.
 * @param keyFile PEM file with the key of the client certificate.
 * @param serverName Name expected in the nodes' certificates, instead of each address's host.
 * @param token Token that identifies this application.
 * @param tokenFile File with the token, which is read again on reconnect.
 * @param allowPlaintextToken Whether the token may be sent without TLS beyond loopback.
 * @param minIncarnation Lowest incarnation to accept. Keeps the application away from a cluster
 *     that a restore has replaced.
 * @param callTimeout How long each call of the Admin and Orders beans may take, with its retries.
 * @param autoStartup Whether workers and consumers start with the application.
 * @param restartInterval Time between attempts to restart a worker or subscription that has failed,
 *     for example because of a revoked token or an unknown interface.
 * @param sendExceptionText Whether the text of a handler's exception is sent as the reason. Reasons
 *     are stored, and shown to people who may not see payloads.
 * @param producer Settings of the producer bean.
 * @param worker Settings of each worker method.
 * @param consumer Settings of each consumer method.
 */
@ConfigurationProperties("ordo")
public record OrdoProperties(
    @DefaultValue("127.0.0.1:7400") List<String> cluster,
    String ca,
    String cert,
    String keyFile,
    String serverName,
    String token,
    String tokenFile,
    @DefaultValue("false") boolean allowPlaintextToken,
    Integer minIncarnation,
    @DefaultValue("10s") Duration callTimeout,
    @DefaultValue("true") boolean autoStartup,
    @DefaultValue("10s") Duration restartInterval,
    @DefaultValue("false") boolean sendExceptionText,
    @DefaultValue ProducerSettings producer,
    @DefaultValue WorkerSettings worker,
    @DefaultValue ConsumerSettings consumer) {

  /** Checks the durations that the starter uses itself. */
  public OrdoProperties {
    checkPositive("ordo.call-timeout", callTimeout);
    checkPositive("ordo.restart-interval", restartInterval);
  }

  private static void checkPositive(String property, Duration time) {
    if (time.toMillis() < 1) {
      throw new IllegalArgumentException(property + " is " + time + "; it must be at least 1 ms");
    }
  }

  /** Leaves out the token. */
  @Override
  public String toString() {
    return "OrdoProperties[cluster=" + cluster + "]";
  }

  /**
   * The {@code ordo.producer.*} properties.
   *
   * @param name Name under which the producer numbers its messages.
   * @param onRefusal What happens to a message that a full or paused interface refuses.
   * @param giveUpAfter How long messages wait while there is no leader. Unlimited by default.
   * @param queueSize Capacity of the queue of unanswered messages.
   * @param closeTimeout How long the shutdown waits for unanswered messages.
   */
  public record ProducerSettings(
      String name,
      @DefaultValue("retry") Producer.OnRefusal onRefusal,
      Duration giveUpAfter,
      @DefaultValue("64MB") DataSize queueSize,
      @DefaultValue("30s") Duration closeTimeout) {}

  /**
   * The {@code ordo.worker.*} properties.
   *
   * @param concurrency Number of messages that each worker has in progress at once.
   * @param extendMax How long the lease of one message is extended before the attempt fails.
   * @param drainTimeout How long the shutdown waits for work in progress.
   * @param shared Whether worker methods with the same interface prefix and no concurrency of their
   *     own share one worker, which chained stages need. A slow stage can then delay the others.
   */
  public record WorkerSettings(
      @DefaultValue("64") int concurrency,
      @DefaultValue("10m") Duration extendMax,
      @DefaultValue("30s") Duration drainTimeout,
      @DefaultValue("false") boolean shared) {
    /** Creates the settings from the properties. */
    @ConstructorBinding
    public WorkerSettings {}

    /** Creates settings that give each method its own worker. */
    public WorkerSettings(int concurrency, Duration extendMax, Duration drainTimeout) {
      this(concurrency, extendMax, drainTimeout, false);
    }
  }

  /**
   * The {@code ordo.consumer.*} properties.
   *
   * @param concurrency Number of interfaces that each consumer method handles at once.
   * @param closeTimeout How long the shutdown waits for deliveries in progress.
   */
  public record ConsumerSettings(
      @DefaultValue("64") int concurrency, @DefaultValue("10s") Duration closeTimeout) {}
}
