package io.ordo.bridge;

import java.net.InetSocketAddress;
import java.nio.charset.Charset;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;

/** The contents of the configuration file. An optional setting without a default is null. */
record Config(
    List<String> cluster,
    Credentials credentials,
    boolean allowPlaintext,
    int minIncarnation,
    InetSocketAddress http,
    List<Path> classPath,
    Timing timing,
    BrokerSettings broker,
    List<Route> routes) {

  /** The start of the names of lock interfaces, unless a route names its own. */
  static final String LOCK_PREFIX = "jms-bridge/";

  /** The setting managed_by of a lock interface. */
  static final String LOCK_MANAGER = "jms-bridge";

  /** Whether this bridge or, by its name, another one uses the interface as a lock. */
  boolean isLock(String interfaceName) {
    if (interfaceName.startsWith(LOCK_PREFIX)) {
      return true;
    }
    for (Route route : routes) {
      if (route.lock() != null && route.lock().interfaceName().equals(interfaceName)) {
        return true;
      }
    }
    return false;
  }

  /** Whether the name is under the shadow_prefix of a route, so that only copies may go to it. */
  boolean isShadow(String interfaceName) {
    for (Route route : routes) {
      if (route instanceof Receive receive
          && receive.shadowPrefix() != null
          && interfaceName.startsWith(receive.shadowPrefix())) {
        return true;
      }
    }
    return false;
  }

  record Credentials(Path ca, Path certificate, Path key, String serverName, Path tokenFile) {}

  record Timing(Duration shutdown, Duration pauseMin, Duration pauseMax, Duration settle) {}

  record BrokerSettings(
      String connectionFactory,
      String user,
      Path passwordFile,
      Map<String, String> jndi,
      Map<String, Path> jndiFiles) {
    @Override
    public String toString() {
      // A provider's URL may contain a password.
      return "BrokerSettings[" + connectionFactory + "]";
    }
  }

  /** What makes a route exclusive: a grant in Ordo, and a client id and a fence at the broker. */
  record Lock(String interfaceName, String clientId, String fenceQueue) {}

  sealed interface Route permits Receive, Send, Stage {
    String name();

    /** Null if several bridges may run the route at once. */
    Lock lock();
  }

  record Receive(
      String name,
      Lock lock,
      String queue,
      String errorQueue,
      String interfaceName,
      String interfaceProperty,
      String interfacePrefix,
      String idProperty,
      int batch,
      Charset charset,
      String forwardQueue,
      String shadowPrefix,
      int forwardIncarnation)
      implements Route {}

  record Send(
      String name,
      Lock lock,
      String interfaces,
      String destination,
      String queue,
      String stateQueue,
      SkipMarkers skipMarkers,
      Body body,
      Charset charset,
      int batch,
      int batchBytes,
      Duration discover,
      boolean groupId,
      boolean ownsPrefix)
      implements Route {

    boolean hasPrefix() {
      return interfaces.endsWith("*");
    }

    /** The prefix, or the whole name of the one interface. */
    String stem() {
      return hasPrefix() ? interfaces.substring(0, interfaces.length() - 1) : interfaces;
    }

    boolean covers(String interfaceName) {
      return hasPrefix() ? interfaceName.startsWith(stem()) : interfaceName.equals(interfaces);
    }
  }

  record Stage(
      String name,
      Lock lock,
      String stage,
      String interfacePrefix,
      String queue,
      String replyQueue,
      int concurrency,
      Duration timeout,
      OnTimeout onTimeout,
      Body body,
      ReplyBody replyBody,
      Charset charset,
      String outcomeProperty,
      String reasonProperty,
      Map<String, Verdict> outcomes)
      implements Route {}

  enum Body {
    AUTO,
    TEXT,
    BYTES
  }

  enum SkipMarkers {
    OMIT,
    SEND
  }

  enum OnTimeout {
    UNAVAILABLE,
    RETRY
  }

  enum ReplyBody {
    REPLACE,
    IGNORE
  }

  enum Verdict {
    COMPLETE,
    RETRY,
    REJECT,
    FILTER,
    UNAVAILABLE
  }
}
