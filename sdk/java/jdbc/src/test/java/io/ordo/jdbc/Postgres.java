package io.ordo.jdbc;

import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.postgresql.ds.PGSimpleDataSource;

/** A PostgreSQL server on a free loopback port, with its data in a temporary directory. */
final class Postgres implements AutoCloseable {
  /** PostgreSQL refuses to run as root. */
  private static final boolean ROOT = "root".equals(System.getProperty("user.name"));

  private final Path programs = findPrograms();
  private final Path directory = Files.createTempDirectory("ordo-postgres-");
  private final PGSimpleDataSource dataSource = new PGSimpleDataSource();

  /** The server is no child of this JVM, and would outlive an interrupted run. */
  private final Thread exitHook = new Thread(this::delete);

  Postgres() throws IOException {}

  void start() throws Exception {
    Runtime.getRuntime().addShutdownHook(exitHook);
    if (ROOT) {
      var users = directory.getFileSystem().getUserPrincipalLookupService();
      Files.setOwner(directory, users.lookupPrincipalByName("postgres"));
    }
    assertThat(run("initdb", "-D", "data", "-U", "test", "-A", "trust", "--no-sync", "--no-locale"))
        .as(this::output)
        .isZero();
    // PostgreSQL cannot choose a port, and another process may take the one that was free.
    for (int tries = 0; tries < 5; tries++) {
      int port = freePort();
      String options = "-h 127.0.0.1 -k '' -F -c shared_buffers=16MB -p " + port;
      if (run("pg_ctl", "start", "-D", "data", "-w", "-t", "180", "-o", options) == 0) {
        dataSource.setUrl("jdbc:postgresql://127.0.0.1:" + port + "/postgres?sslmode=disable");
        dataSource.setUser("test");
        dataSource.setConnectTimeout(120);
        return;
      }
    }
    throw new IllegalStateException("PostgreSQL did not start: " + output());
  }

  int port() {
    return dataSource.getPortNumbers()[0];
  }

  DataSource dataSource() {
    return dataSource;
  }

  void execute(String sql) throws SQLException {
    try (Connection connection = dataSource.getConnection()) {
      execute(connection, sql);
    }
  }

  static void execute(Connection connection, String sql) throws SQLException {
    try (Statement statement = connection.createStatement()) {
      statement.execute(sql);
    }
  }

  /** Returns the first column of a query. */
  List<String> column(String sql) throws SQLException {
    try (Connection connection = dataSource.getConnection();
        Statement statement = connection.createStatement();
        ResultSet rows = statement.executeQuery(sql)) {
      List<String> values = new ArrayList<>();
      while (rows.next()) {
        values.add(rows.getString(1));
      }
      return values;
    }
  }

  @Override
  public void close() {
    Runtime.getRuntime().removeShutdownHook(exitHook);
    delete();
  }

  private void delete() {
    try {
      run("pg_ctl", "stop", "-D", "data", "-w", "-t", "180", "-m", "immediate");
      try (Stream<Path> paths = Files.walk(directory)) {
        for (Path path : paths.sorted(Comparator.reverseOrder()).toList()) {
          Files.delete(path);
        }
      }
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  private int run(String program, String... arguments) throws IOException {
    List<String> command = new ArrayList<>();
    if (ROOT) {
      command.addAll(List.of("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups"));
    }
    command.add(programs.resolve(program).toString());
    command.addAll(List.of(arguments));
    return new ProcessBuilder(command)
        .directory(directory.toFile())
        .redirectErrorStream(true)
        .redirectOutput(ProcessBuilder.Redirect.appendTo(directory.resolve("output").toFile()))
        .start()
        .onExit()
        .join()
        .exitValue();
  }

  private String output() {
    try {
      return Files.readString(directory.resolve("output"));
    } catch (IOException e) {
      return e.toString();
    }
  }

  static int freePort() throws IOException {
    try (ServerSocket socket = new ServerSocket(0, 0, InetAddress.getLoopbackAddress())) {
      return socket.getLocalPort();
    }
  }

  private static Path findPrograms() throws IOException {
    List<Path> candidates = new ArrayList<>();
    Stream.of(System.getenv("PATH").split(":", -1)).map(Path::of).forEach(candidates::add);
    Path debian = Path.of("/usr/lib/postgresql");
    if (Files.isDirectory(debian)) {
      try (Stream<Path> versions = Files.list(debian)) {
        versions.sorted(Comparator.reverseOrder()).forEach(v -> candidates.add(v.resolve("bin")));
      }
    }
    return candidates.stream()
        .filter(candidate -> Files.isExecutable(candidate.resolve("initdb")))
        .findFirst()
        .orElseThrow(() ->
            new IllegalStateException(
                "initdb is neither on the PATH nor in " + debian + "; install PostgreSQL"));
  }
}
