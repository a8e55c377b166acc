package io.ordo.examples.migration;

import java.io.File;
import java.io.IOException;
import java.lang.ProcessBuilder.Redirect;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.UUID;
import java.util.stream.Stream;
import org.springframework.util.FileSystemUtils;

/** A PostgreSQL server on loopback, with its data in a temporary directory. */
public final class Postgres {
  /** PostgreSQL refuses to run as root. */
  private static final boolean ROOT = "root".equals(System.getProperty("user.name"));

  private final Scope scope;
  private final Path programs = findPrograms();
  private final String password = UUID.randomUUID().toString();
  private final int port;

  /** Apart from the scope's directory, since it may have another owner. */
  private final Path directory = Files.createTempDirectory("ordo-postgres-");

  public Postgres(Scope scope) throws Exception {
    this.scope = scope;
    scope.open(() -> () -> FileSystemUtils.deleteRecursively(directory));
    Path passwordFile = Files.writeString(directory.resolve("password"), password);
    if (ROOT) {
      var users = directory.getFileSystem().getUserPrincipalLookupService();
      Files.setOwner(directory, users.lookupPrincipalByName("postgres"));
      Files.setOwner(passwordFile, users.lookupPrincipalByName("postgres"));
    }
    run("initdb -D data -U old -A scram-sha-256 --pwfile password -E UTF8 --no-locale --no-sync");
    port = scope.freePort();
    ProcessBuilder server =
        command("postgres -D data -F -h 127.0.0.1 --unix_socket_directories= -p " + port);
    scope.open(() -> {
      Process process = server.start();
      return () -> stop(process);
    });
    scope.await("PostgreSQL accepts connections", this::isReady);
  }

  /** Opens a connection that is closed with the scope. */
  public Connection connect() throws Exception {
    return scope.open(this::newConnection);
  }

  /** The JDBC URL, with the credentials. */
  public String url() {
    return "jdbc:postgresql://127.0.0.1:%s/postgres?sslmode=disable&user=old&password=%s"
        .formatted(port, password);
  }

  private Connection newConnection() throws SQLException {
    return DriverManager.getConnection(url());
  }

  private boolean isReady() {
    try {
      newConnection().close();
      return true;
    } catch (SQLException starting) {
      return false;
    }
  }

  private void run(String line) throws Exception {
    Process process = scope.start(command(line));
    scope.await("`" + line + "` has ended", () -> !process.isAlive());
    if (process.exitValue() != 0) {
      throw new IllegalStateException("`" + line + "` exited with " + process.exitValue());
    }
  }

  /** A killed server would leave its shared memory behind. */
  private void stop(Process server) throws IOException, InterruptedException {
    try {
      command("pg_ctl stop -D data -m immediate").start().waitFor();
    } finally {
      server.destroyForcibly().waitFor();
    }
  }

  private ProcessBuilder command(String line) {
    List<String> words = new ArrayList<>(List.of(line.split(" ", -1)));
    words.set(0, programs.resolve(words.get(0)).toString());
    if (ROOT) {
      words.addAll(0, List.of("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups"));
    }
    return new ProcessBuilder(words)
        .directory(directory.toFile())
        .redirectErrorStream(true)
        .redirectOutput(Redirect.appendTo(scope.log("postgres").toFile()));
  }

  private static Path findPrograms() throws IOException {
    List<Path> candidates = new ArrayList<>();
    for (String entry : System.getenv().getOrDefault("PATH", "").split(File.pathSeparator, -1)) {
      candidates.add(Path.of(entry).toAbsolutePath());
    }
    Path debian = Path.of("/usr/lib/postgresql");
    if (Files.isDirectory(debian)) {
      try (Stream<Path> versions = Files.list(debian)) {
        versions.sorted(Comparator.reverseOrder()).forEach(v -> candidates.add(v.resolve("bin")));
      }
    }
    for (Path candidate : candidates) {
      if (Files.isExecutable(candidate.resolve("initdb"))) {
        return candidate;
      }
    }
    throw new IllegalStateException(
        "initdb is neither on the PATH nor in " + debian + "; install PostgreSQL's server");
  }
}
