package io.ordo.bridge.tests.support;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.UUID;

/** Ordo nodes that require roles. Tests use them through the CLI, independently of the Java SDK. */
public final class Cluster {
  static final ObjectMapper JSON = new ObjectMapper();
  static final String ADMIN_TOKEN_FILE = "admin.token";

  private static final String PROGRAM =
      Objects.requireNonNull(System.getenv("ORDO_TEST_PROGRAM"), "ORDO_TEST_PROGRAM is not set");

  private final Workspace workspace;
  private final List<String> addresses = new ArrayList<>();
  private final List<Child> nodes = new ArrayList<>();

  Cluster(Workspace workspace, int size) throws Exception {
    this.workspace = workspace;
    workspace.write(ADMIN_TOKEN_FILE, UUID.randomUUID().toString());
    List<String> members = new ArrayList<>();
    for (int id = 1; id <= size; id++) {
      addresses.add(freeAddress());
      members.add(
          "node_id = %d\npublic = '%s'\npeer = '%s'\n"
              .formatted(id, addresses.get(id - 1), freeAddress()));
    }
    List<String> http = new ArrayList<>();
    for (int id = 1; id <= size; id++) {
      http.add(freeAddress());
      workspace.write(
          "node" + id + ".toml",
          """
          %s
          data_dir = 'node%d'
          http = '%s'
          access = { mode = 'required', admin_token_file = '%s' }
          # A busy machine would otherwise cause one election after another.
          raft = { heartbeat_ms = 600, election_ms_min = 1800, election_ms_max = 2200 }
          [[peers]]
          %s
          """
              .formatted(
                  members.get(id - 1),
                  id,
                  http.get(id - 1),
                  ADMIN_TOKEN_FILE,
                  String.join("[[peers]]\n", members)));
      nodes.add(serve(id));
    }
    for (String address : http) {
      workspace.until("a node listens", () -> Http.isOk(address, "/healthz"));
    }
    run("cluster", "init");
    for (String address : http) {
      workspace.until("a node is ready", () -> Http.isOk(address, "/readyz"));
    }
  }

  private static String freeAddress() throws IOException {
    return "127.0.0.1:" + Workspace.freePort();
  }

  private Child serve(int id) throws IOException {
    return workspace.start(
        "node" + id, List.of(PROGRAM, "serve", "--log=warn", "--config=node" + id + ".toml"));
  }

  List<String> addresses() {
    return addresses;
  }

  public Child node(int id) {
    return nodes.get(id - 1);
  }

  /** Kills the leader, and returns its id. */
  public int killLeader() throws Exception {
    int[] id = new int[1];
    workspace.until(
        "there is a leader",
        () -> {
          id[0] = json("cluster", "status").path("leader_id").asInt();
          return id[0] != 0;
        });
    node(id[0]).kill();
    return id[0];
  }

  public void restart(int id) throws IOException {
    nodes.set(id - 1, serve(id));
  }

  /** Replaces a cluster of one node with the latest backup in a directory. */
  public void restore(String backups) throws Exception {
    node(1).kill();
    Files.move(workspace.path("node1"), workspace.path("node1.lost"));
    var command = List.of(PROGRAM, "restore", "--from=" + backups, "--config=node1.toml");
    workspace.start("restore", command).succeed();
    restart(1);
  }

  /** Runs the CLI as the admin, and returns its JSON output. It must succeed. */
  public String run(String... arguments) throws Exception {
    List<String> command = new ArrayList<>();
    command.add(PROGRAM);
    command.add("--cluster=" + String.join(",", addresses));
    command.addAll(List.of("--token-file=" + ADMIN_TOKEN_FILE, "--timeout=120", "--output=json"));
    command.addAll(List.of(arguments));
    return workspace.start("ordo", command).succeed();
  }

  public JsonNode json(String... arguments) throws Exception {
    return JSON.readTree(run(arguments));
  }

  /** Creates the interfaces that are declared in the format of {@code ordo apply}. */
  public void apply(String toml) throws Exception {
    run("apply", workspace.write(UUID.randomUUID() + ".toml", toml).toString());
  }

  public void produce(String name, List<String> payloads, String... options) throws Exception {
    var file = workspace.write(UUID.randomUUID().toString(), String.join("\n", payloads));
    List<String> arguments = new ArrayList<>(List.of("produce", name, "--file=" + file));
    arguments.addAll(List.of(options));
    run(arguments.toArray(String[]::new));
  }

  /** Waits for deliveries, and acknowledges them. */
  public List<JsonNode> consume(String name, int count) throws Exception {
    List<JsonNode> deliveries = new ArrayList<>();
    try {
      for (String line : run("consume", name, "--count=" + count).lines().toList()) {
        deliveries.add(JSON.readTree(line));
      }
    } catch (AssertionError e) {
      throw new AssertionError("no " + count + " deliveries of " + name + workspace.logs(), e);
    }
    return deliveries;
  }

  public List<String> consumePayloads(String name, int count) throws Exception {
    return consume(name, count).stream().map(each -> each.path("payload").asText()).toList();
  }

  public JsonNode show(String name) throws Exception {
    return json("interface", "show", name);
  }

  public long lastSequence(String name) throws Exception {
    return show(name).required("last_sequence").asLong();
  }

  /** The state of an interface's first destination. */
  public JsonNode destination(String name) throws Exception {
    return show(name).requiredAt("/destinations/0");
  }

  public void awaitCheckpoint(String name, long sequence) throws Exception {
    workspace.until(
        name + " is acknowledged through " + sequence,
        () -> destination(name).required("checkpoint").asLong() == sequence);
  }
}
