package io.ordo.spring;

import static io.ordo.spring.Support.eventually;
import static java.util.concurrent.TimeUnit.MINUTES;
import static org.assertj.core.api.Assertions.assertThat;

import io.ordo.junit.OrdoServer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/** One node that requires TLS and roles, with its files in a given directory. */
final class SecuredNode implements AutoCloseable {
  private static final int LAUNCHES_MAX = 5;

  private final Path directory;
  private Map<String, String> admin = Map.of();
  private Process node;

  SecuredNode(Path directory) throws Exception {
    this.directory = directory;
    run("cert init --dir pki --node 1=127.0.0.1");
    try {
      // Another process can take a port between its choice and the node's start.
      for (int n = 0; n < LAUNCHES_MAX && (node == null || !node.isAlive()); n++) {
        launch();
      }
      assertThat(node.isAlive()).as(Files.readString(directory.resolve("node.log"))).isTrue();
      run("cluster init");
      eventually().until(() -> attempt("access list") == 0);
    } catch (Exception | AssertionError e) {
      close();
      throw e;
    }
  }

  String address() {
    return admin.get("ORDO_CLUSTER");
  }

  /** Runs an {@code ordo} command as the admin. It must succeed. */
  void run(String arguments) throws Exception {
    assertThat(attempt(arguments)).as(Files.readString(directory.resolve("command.log"))).isZero();
  }

  @Override
  public void close() {
    if (node != null) {
      node.destroyForcibly().onExit().join();
    }
  }

  private void launch() throws IOException {
    InetAddress loopback = InetAddress.getLoopbackAddress();
    try (ServerSocket client = new ServerSocket(0, 1, loopback);
        ServerSocket peer = new ServerSocket(0, 1, loopback);
        ServerSocket http = new ServerSocket(0, 1, loopback)) {
      Files.writeString(
          directory.resolve("node.toml"),
          """
          node_id = 1
          data_dir = "data"
          public = "127.0.0.1:%1$d"
          peer = "127.0.0.1:%2$d"
          http = "127.0.0.1:%3$d"
          peers = [{ node_id = 1, public = "127.0.0.1:%1$d", peer = "127.0.0.1:%2$d" }]
          tls = { certificate = "pki/node-1.crt", key = "pki/node-1.key", ca = "pki/ca.crt" }
          access = { mode = "required", admin_certificate_name = "admin" }
          """
              .formatted(client.getLocalPort(), peer.getLocalPort(), http.getLocalPort()));
      admin =
          Map.of(
              "ORDO_CLUSTER", "127.0.0.1:" + client.getLocalPort(),
              "ORDO_CA", "pki/ca.crt",
              "ORDO_CERT", "pki/admin.crt",
              "ORDO_KEY_FILE", "pki/admin.key");
    }
    node = start("serve --config node.toml", "node.log");
    eventually()
        .until(() ->
            !node.isAlive()
                || Files.readString(directory.resolve("node.log"))
                    .contains("this node is serving"));
  }

  private int attempt(String arguments) throws Exception {
    Process command = start("--timeout 120 " + arguments, "command.log");
    try {
      assertThat(command.waitFor(3, MINUTES)).as(arguments).isTrue();
      return command.exitValue();
    } finally {
      command.destroyForcibly();
    }
  }

  private Process start(String arguments, String log) throws IOException {
    List<String> command = new ArrayList<>(List.of(OrdoServer.findProgram().toString()));
    command.addAll(List.of(arguments.split(" ")));
    ProcessBuilder builder = new ProcessBuilder(command).directory(directory.toFile());
    builder.environment().keySet().removeIf(name -> name.startsWith("ORDO_"));
    builder.environment().putAll(admin);
    return builder
        .redirectErrorStream(true)
        .redirectOutput(directory.resolve(log).toFile())
        .start();
  }
}
