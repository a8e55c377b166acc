package io.ordo.bridge.tests.support;

import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import javax.jms.ConnectionFactory;

/** A JMS product: its jars, and the settings that the bridge's guide asks for. */
public enum Provider {
  /** ActiveMQ Artemis, which the bridge uses through jakarta.jms. */
  ARTEMIS,
  /** ActiveMQ Classic, which the bridge uses through javax.jms. */
  CLASSIC;

  /**
   * How long a broker keeps a silent bridge's connection. It is longer than the 6 s after which
   * Ordo moves a grant, so that a standby has its grant while the broker still serves the frozen
   * bridge.
   */
  private static final int CONNECTION_TTL_MS = 8_000;

  private static final String ARTEMIS_PREFETCH = "consumerWindowSize=8388608";

  String contextFactory() {
    return switch (this) {
      case ARTEMIS -> "org.apache.activemq.artemis.jndi.ActiveMQInitialContextFactory";
      case CLASSIC -> "org.apache.activemq.jndi.ActiveMQInitialContextFactory";
    };
  }

  /** A bridge's URL. With {@code reconnect}, the provider hides broken connections if it can. */
  String bridgeUrl(String address, boolean reconnect) {
    return switch (this) {
      case ARTEMIS ->
          "tcp://%s?connectionTTL=%d&clientFailureCheckPeriod=2000&%s%s"
              .formatted(
                  address,
                  CONNECTION_TTL_MS,
                  ARTEMIS_PREFETCH,
                  reconnect ? "&reconnectAttempts=-1&retryInterval=200" : "");
      case CLASSIC ->
          (reconnect
                      ? "failover:(tcp://%s?wireFormat.maxInactivityDuration=%d)?maxReconnectDelay=200&"
                      : "tcp://%s?wireFormat.maxInactivityDuration=%d&")
                  .formatted(address, CONNECTION_TTL_MS)
              + "jms.redeliveryPolicy.maximumRedeliveries=-1"
              + "&jms.redeliveryPolicy.initialRedeliveryDelay=0"
              + "&jms.redeliveryPolicy.redeliveryDelay=0"
              // Otherwise the provider would hide an attempt to deserialize an ObjectMessage.
              + "&jms.trustAllPackages=true";
    };
  }

  /** A factory for the applications that the tests play. */
  ConnectionFactory connectionFactory(String address) {
    String url = "tcp://" + address;
    return switch (this) {
      case ARTEMIS ->
          new org.apache.activemq.artemis.jms.client.ActiveMQConnectionFactory(
              url + "?" + ARTEMIS_PREFETCH);
      case CLASSIC ->
          new org.apache.activemq.ActiveMQConnectionFactory(url + "?jms.trustAllPackages=true");
    };
  }

  String brokerMain() {
    return switch (this) {
      case ARTEMIS -> ArtemisMain.class.getName();
      case CLASSIC -> ClassicMain.class.getName();
    };
  }

  List<String> brokerClassPath() {
    return switch (this) {
      case ARTEMIS -> classPath("(?!activemq-(?!artemis)|ordo-|junit-|jakarta.jms).*");
      case CLASSIC -> classPath("(activemq-(?!artemis)|hawtbuf|jackson|jakarta.jms|javax|slf4j).*");
    };
  }

  /** The bridge's jar and the provider's client. Artemis gets no javax.jms. */
  List<String> bridgeClassPath() {
    List<String> entries =
        switch (this) {
          case ARTEMIS ->
              classPath(
                  "(ordo-jms-bridge|artemis-(core-client|commons|selector)|netty|jgroups"
                      + "|commons-(beanutils|collections|logging)|slf4j).*");
          case CLASSIC ->
              classPath("(ordo-jms-bridge|activemq-client|hawtbuf|jakarta.jms|slf4j).*");
        };
    if (this == ARTEMIS) {
      entries.add(System.getProperty("artemis.jakarta.jar"));
    }
    return entries;
  }

  /** The tests' own classes, and those of their jars whose names match. */
  private static List<String> classPath(String jarNames) {
    return new ArrayList<>(
        Arrays.stream(System.getProperty("java.class.path").split(File.pathSeparator, -1))
            .filter(entry -> !entry.isEmpty())
            .map(Path::of)
            .filter(
                path -> Files.isDirectory(path) || path.getFileName().toString().matches(jarNames))
            .map(Path::toString)
            .toList());
  }
}
