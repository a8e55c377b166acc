package io.ordo.bridge;

import io.ordo.OrdoClient;
import io.ordo.bridge.Arguments.Command;
import io.ordo.bridge.Config.Credentials;
import io.ordo.bridge.Config.Route;
import jakarta.jms.JMSException;
import java.io.IOException;
import java.io.PrintStream;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/** The program {@code ordo-jms-bridge}. */
public final class Main {
  private static final int FAILED = 1;
  private static final int INVALID = 2;

  /** After shutdown_ms, the time for closing connections and returning grants. */
  private static final long ABORT_NANOS = TimeUnit.SECONDS.toNanos(3);

  private Main() {}

  public static void main(String[] arguments) throws InterruptedException {
    Log.setFormat();
    // Routes survive every exception. After an error, one would look healthy and move nothing.
    Thread.setDefaultUncaughtExceptionHandler((thread, failure) -> {
      try {
        Log.warn("the thread " + thread.getName() + " failed: " + failure);
      } finally {
        if (failure instanceof Error) {
          Runtime.getRuntime().halt(FAILED);
        }
      }
    });
    System.exit(execute(System.out, System.err, arguments));
  }

  /** Returns the exit status. A running bridge does not return. */
  static int execute(PrintStream out, PrintStream err, String... line) throws InterruptedException {
    try {
      Arguments arguments = Arguments.parse(line);
      if (arguments.command() == Command.HELP) {
        out.print(Arguments.USAGE);
        return 0;
      }
      Config config = ConfigReader.read(arguments.config());
      List<Route> routes = select(config, arguments.route());
      Broker broker = new Broker(config.broker(), config.classPath());
      try (OrdoClient client = client(config)) {
        if (arguments.command() == Command.INIT) {
          return new InitCommand(config, client, broker, out, err).run(routes) ? 0 : FAILED;
        }
        if (arguments.command() == Command.RUN) {
          return run(config, arguments, client, broker, out, err);
        }
        out.println(arguments.config() + " is valid; routes: " + names(routes));
        return arguments.scratchQueue() == null ? 0 : check(config, arguments, broker, out, err);
      }
    } catch (ConfigException e) {
      err.println("error: " + e.getMessage());
      return INVALID;
    }
  }

  private static int run(
      Config config,
      Arguments arguments,
      OrdoClient client,
      Broker broker,
      PrintStream out,
      PrintStream err)
      throws InterruptedException {
    ClientIdProbe clientIds = new ClientIdProbe(broker, arguments.config());
    List<RouteRunner> runners =
        config.routes().stream()
            .map(r -> new RouteRunner(config, r, client, broker, clientIds))
            .toList();
    List<RouteStatus> statuses = runners.stream().map(RouteRunner::status).toList();
    OwnerReport owners =
        new OwnerReport(client, runners.stream().flatMap(r -> r.forwards().stream()).toList());
    try (StatusServer server =
        config.http() == null ? null : new StatusServer(config.http(), statuses, owners)) {
      runners.forEach(RouteRunner::start);
      Runtime.getRuntime().addShutdownHook(new Thread(() -> stop(config, runners)));
      out.println("{\"http\":" + (server == null ? "null" : '"' + server.address() + '"') + "}");
      out.flush();
      new CountDownLatch(1).await();
      return 0;
    } catch (IOException e) {
      err.println("error: http: cannot listen on " + config.http() + ": " + e.getMessage());
      return FAILED;
    }
  }

  private static int check(
      Config config, Arguments arguments, Broker broker, PrintStream out, PrintStream err)
      throws InterruptedException {
    try {
      return new ProviderCheck(config, arguments, broker, out).run() ? 0 : FAILED;
    } catch (ConfigException e) {
      throw e;
    } catch (JMSException | RouteException | RuntimeException e) {
      err.println("error: the check could not finish: " + broker.describe(e));
      return FAILED;
    }
  }

  private static void stop(Config config, List<RouteRunner> runners) {
    long deadline = System.nanoTime() + config.timing().shutdown().toNanos();
    try {
      runners.forEach(RouteRunner::stop);
      for (RouteRunner runner : runners) {
        runner.join(deadline);
      }
      runners.forEach(RouteRunner::abort);
      for (RouteRunner runner : runners) {
        runner.join(deadline + ABORT_NANOS);
      }
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
    // Java would report the signal as a failure, with the status 143 or 130.
    Runtime.getRuntime().halt(0);
  }

  private static List<Route> select(Config config, String name) {
    List<Route> routes =
        config.routes().stream().filter(r -> name == null || r.name().equals(name)).toList();
    if (routes.isEmpty()) {
      throw new ConfigException(
          "--route is \"" + name + "\"; expected one of " + names(config.routes()));
    }
    return routes;
  }

  private static String names(List<Route> routes) {
    return String.join(", ", routes.stream().map(Route::name).toList());
  }

  private static OrdoClient client(Config config) {
    Credentials credentials = config.credentials();
    try {
      OrdoClient.Builder builder =
          OrdoClient.builder()
              .addresses(config.cluster())
              .allowPlaintextToken(config.allowPlaintext())
              .minIncarnation(config.minIncarnation());
      Optional.ofNullable(credentials.ca()).ifPresent(builder::ca);
      Optional.ofNullable(credentials.serverName()).ifPresent(builder::serverName);
      Optional.ofNullable(credentials.tokenFile()).ifPresent(builder::tokenFile);
      if (credentials.certificate() != null) {
        builder.certificate(credentials.certificate(), credentials.key());
      }
      return builder.build();
    } catch (IllegalArgumentException e) {
      throw new ConfigException("cluster or credentials: " + e.getMessage());
    }
  }
}
