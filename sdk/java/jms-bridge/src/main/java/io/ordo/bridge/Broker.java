package io.ordo.bridge;

import io.ordo.bridge.Config.BrokerSettings;
import jakarta.jms.Connection;
import jakarta.jms.ConnectionFactory;
import jakarta.jms.JMSException;
import jakarta.jms.Queue;
import jakarta.jms.Session;
import java.io.IOException;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Pattern;
import javax.naming.Context;
import javax.naming.InitialContext;
import javax.naming.NamingException;

/** The JMS provider: its classes, its JNDI context and the credentials for it. */
final class Broker {
  private static final String JNDI_PREFIX = "jndi:";
  private static final int DESCRIPTION_MAX = 400;
  private static final Pattern PASSWORD_PARAMETER = Pattern.compile("(?i)(password=)[^&;,\\s)]*");
  private static final Pattern USER_INFO = Pattern.compile("://[^/@\\s]+@");
  private static final Pattern MESSAGE_DUMP = Pattern.compile("(?s)(Message\\w*) ?[{\\[].*");

  private final BrokerSettings settings;
  private final ClassLoader loader;
  private final JavaxAdapter adapter;
  private final Map<Path, String> secrets = new ConcurrentHashMap<>();

  /** Checks what can be checked without connecting: the provider's class and the secret files. */
  Broker(BrokerSettings settings, List<Path> classPath) {
    this.settings = settings;
    this.loader = new URLClassLoader(jars(classPath), Broker.class.getClassLoader());
    this.adapter = new JavaxAdapter(loader);
    String factory = settings.jndi().get(Context.INITIAL_CONTEXT_FACTORY);
    try {
      Class.forName(factory, false, loader);
      environment();
      password();
    } catch (ClassNotFoundException | LinkageError e) {
      throw new ConfigException(
          "broker.jndi: cannot load %s (%s); add the provider's jars to class_path"
              .formatted(factory, e));
    } catch (RouteException e) {
      throw new ConfigException(e.getMessage());
    }
  }

  /** Providers find their classes through the context class loader of the calling thread. */
  ClassLoader loader() {
    return loader;
  }

  /**
   * Opens a connection, which is not started yet. Secrets are read again each time.
   *
   * @param clientId null for none
   */
  Connection connect(String clientId) throws JMSException, RouteException {
    ConnectionFactory factory = lookUp(settings.connectionFactory(), ConnectionFactory.class);
    Connection connection =
        settings.user() == null
            ? factory.createConnection()
            : factory.createConnection(settings.user(), password());
    try {
      ClassicRedelivery.replaceDefaults(connection);
      if (clientId != null) {
        connection.setClientID(clientId);
      }
      return connection;
    } catch (JMSException | RuntimeException e) {
      close(connection);
      throw e;
    }
  }

  Queue queue(Session session, String name) throws JMSException, RouteException {
    return name.startsWith(JNDI_PREFIX)
        ? lookUp(name.substring(JNDI_PREFIX.length()), Queue.class)
        : session.createQueue(name);
  }

  /** Closes a connection, which rolls back its open transactions. */
  void close(Connection connection) {
    try {
      connection.close();
    } catch (JMSException | RuntimeException e) {
      // The broker rolls back a broken connection by itself.
      Log.debug("closing a connection failed: " + describe(e));
    }
  }

  /** Closes a session, which rolls back its transaction. */
  void close(Session session) {
    try {
      session.close();
    } catch (JMSException | RuntimeException e) {
      Log.debug("closing a session failed: " + describe(e));
    }
  }

  /** A failure and its root cause on one line, without secrets or a dump of a message. */
  String describe(Throwable failure) {
    if (failure instanceof RouteException) {
      return failure.getMessage();
    }
    Throwable root = failure;
    for (int depth = 0; depth < 16 && root.getCause() != null; depth++) {
      root = root.getCause();
    }
    String outer = String.valueOf(failure.getMessage());
    String inner = root.getClass().getSimpleName() + ": " + root.getMessage();
    String text = inner.contains(outer) ? inner : outer + " (" + inner + ")";
    for (String secret : secrets.values()) {
      text = secret.isEmpty() ? text : text.replace(secret, "***");
    }
    text = PASSWORD_PARAMETER.matcher(text).replaceAll("$1***");
    text = USER_INFO.matcher(text).replaceAll("://***@");
    text = MESSAGE_DUMP.matcher(text).replaceAll("$1").replaceAll("\\p{Cntrl}+", " ");
    return text.substring(0, Math.min(text.length(), DESCRIPTION_MAX));
  }

  @SuppressWarnings("BanJNDI") // The names and the environment come from the configuration.
  private <T> T lookUp(String name, Class<T> type) throws RouteException {
    try {
      Context context = new InitialContext(environment());
      try {
        T found = adapter.adapt(context.lookup(name), type);
        if (found == null) {
          throw new RouteException("the JNDI name " + name + " is not a " + type.getSimpleName());
        }
        return found;
      } finally {
        context.close();
      }
    } catch (NamingException e) {
      throw new RouteException("cannot look up the JNDI name " + name + ": " + describe(e));
    }
  }

  private Properties environment() throws RouteException {
    Properties environment = new Properties();
    environment.putAll(settings.jndi());
    for (Map.Entry<String, Path> file : settings.jndiFiles().entrySet()) {
      environment.put(file.getKey(), secret("broker.jndi_files", file.getValue()));
    }
    return environment;
  }

  private String password() throws RouteException {
    Path file = settings.passwordFile();
    return file == null ? "" : secret("broker.password_file", file);
  }

  private String secret(String key, Path file) throws RouteException {
    try {
      String secret = Files.readString(file).replaceFirst("[\r\n]+\\z", "");
      secrets.put(file, secret);
      return secret;
    } catch (IOException e) {
      throw new RouteException(key + ": cannot read " + file + ": " + e.getClass().getSimpleName());
    }
  }

  private static URL[] jars(List<Path> classPath) {
    List<URL> urls = new ArrayList<>();
    for (Path entry : classPath) {
      try {
        urls.add(entry.toRealPath().toUri().toURL());
        if (Files.isDirectory(entry)) {
          TreeSet<Path> sorted = new TreeSet<>();
          try (DirectoryStream<Path> jars = Files.newDirectoryStream(entry, "*.jar")) {
            jars.forEach(sorted::add);
          }
          for (Path jar : sorted) {
            urls.add(jar.toUri().toURL());
          }
        }
      } catch (IOException e) {
        throw new ConfigException(
            "class_path: cannot read " + entry + ": " + e.getClass().getSimpleName());
      }
    }
    return urls.toArray(URL[]::new);
  }
}
