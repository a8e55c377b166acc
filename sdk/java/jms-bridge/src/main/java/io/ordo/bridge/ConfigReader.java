package io.ordo.bridge;

import io.ordo.bridge.Config.Body;
import io.ordo.bridge.Config.BrokerSettings;
import io.ordo.bridge.Config.Credentials;
import io.ordo.bridge.Config.Lock;
import io.ordo.bridge.Config.OnTimeout;
import io.ordo.bridge.Config.Receive;
import io.ordo.bridge.Config.ReplyBody;
import io.ordo.bridge.Config.Route;
import io.ordo.bridge.Config.Send;
import io.ordo.bridge.Config.SkipMarkers;
import io.ordo.bridge.Config.Stage;
import io.ordo.bridge.Config.Timing;
import io.ordo.bridge.Config.Verdict;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.URISyntaxException;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.function.BiConsumer;
import java.util.regex.Pattern;
import org.tomlj.Toml;
import org.tomlj.TomlParseResult;

/** Reads and validates the configuration file. */
final class ConfigReader {
  static final Pattern ORDO_NAME = Pattern.compile("[A-Za-z0-9._/-]{1,255}");
  static final String ORDO_NAME_RULE = "1 to 255 characters of A-Z, a-z, 0-9 and ._/-";

  private static final Pattern ROUTE_NAME = Pattern.compile("[A-Za-z0-9._-]{1,64}");
  private static final int BATCH_MAX = 10_000;
  private static final long MINUTE_MS = 60_000;

  private ConfigReader() {}

  static Config read(Path file) {
    try {
      byte[] bytes = Files.readAllBytes(file);
      // Windows tools write byte order marks, and some write UTF-16.
      boolean utf16 = bytes.length > 0 && (bytes[0] & 0xfe) == 0xfe;
      String text = new String(bytes, utf16 ? StandardCharsets.UTF_16 : StandardCharsets.UTF_8);
      return parse(text.startsWith("\ufeff") ? text.substring(1) : text);
    } catch (IOException e) {
      throw new ConfigException("cannot read " + file + ": " + e.getClass().getSimpleName());
    } catch (ConfigException e) {
      throw new ConfigException(file + ": " + e.getMessage());
    }
  }

  static Config parse(String text) {
    TomlParseResult toml = Toml.parse(text);
    if (toml.hasErrors()) {
      // The parser's message may quote a password.
      throw new ConfigException("invalid TOML at " + toml.errors().get(0).position());
    }
    ConfigTable top = new ConfigTable(toml, "");
    top.allow(
        "cluster credentials allow_plaintext min_incarnation http class_path shutdown_ms"
            + " pause_ms_min pause_ms_max settle_ms broker receive send stage");
    List<String> cluster = top.strings("cluster");
    if (cluster.isEmpty()) {
      throw top.error("cluster", "is required: a list of the nodes' host:port");
    }
    List<Route> routes = new ArrayList<>();
    top.tables("receive").forEach(table -> routes.add(receive(table)));
    top.tables("send").forEach(table -> routes.add(send(table)));
    top.tables("stage").forEach(table -> routes.add(stage(table)));
    Config config =
        new Config(
            cluster,
            credentials(top.table("credentials")),
            top.flag("allow_plaintext", false),
            top.integer("min_incarnation", 1, 1, Integer.MAX_VALUE),
            http(top),
            top.strings("class_path").stream().map(p -> top.toPath("class_path", p)).toList(),
            timing(top),
            broker(top.table("broker")),
            List.copyOf(routes));
    RouteConflicts.check(config);
    Loops.check(config, queue -> queue);
    requireReplyBodies(top.tables("stage"));
    return config;
  }

  /** A reply's body may be the changed message or a mere "OK", and no guess is safe. */
  private static void requireReplyBodies(List<ConfigTable> stages) {
    List<String> names =
        stages.stream()
            .filter(table -> !table.has("reply_body"))
            .map(ConfigReader::routeName)
            .toList();
    if (!names.isEmpty()) {
      throw new ConfigException(
          ("reply_body is missing from [[stage]] %s; add reply_body = \"replace\" if a reply's body"
                  + " is the changed message, or reply_body = \"ignore\" to keep the payload")
              .formatted(String.join(", ", names)));
    }
  }

  private static Credentials credentials(ConfigTable table) {
    table.allow("ca certificate key server_name token_file");
    if (table.has("certificate") != table.has("key")) {
      throw table.error("certificate", "and credentials.key must be set together");
    }
    return new Credentials(
        table.file("ca"),
        table.file("certificate"),
        table.file("key"),
        table.string("server_name", null),
        table.file("token_file"));
  }

  private static InetSocketAddress http(ConfigTable top) {
    String value = top.string("http", null);
    if (value == null) {
      return null;
    }
    String problem = "is \"" + value + "\"; expected an address such as \"127.0.0.1:9130\"";
    try {
      URI uri = new URI("http://" + value);
      InetSocketAddress address = new InetSocketAddress(uri.getHost(), uri.getPort());
      if (address.isUnresolved() || !value.equals(uri.getHost() + ":" + uri.getPort())) {
        throw top.error("http", problem);
      }
      return address;
    } catch (URISyntaxException | IllegalArgumentException e) {
      throw top.error("http", problem);
    }
  }

  private static Timing timing(ConfigTable top) {
    Duration pauseMin = top.duration("pause_ms_min", 500, 10, 10 * MINUTE_MS);
    long minMs = pauseMin.toMillis();
    return new Timing(
        top.duration("shutdown_ms", 10_000, 0, 10 * MINUTE_MS),
        pauseMin,
        top.duration("pause_ms_max", Math.max(10_000, minMs), minMs, 10 * MINUTE_MS),
        top.duration("settle_ms", 1_000, 0, MINUTE_MS));
  }

  private static BrokerSettings broker(ConfigTable table) {
    table.allow("connection_factory user password_file jndi jndi_files");
    if (table.has("password_file") && !table.has("user")) {
      throw table.error("password_file", "needs broker.user");
    }
    Map<String, String> jndi = new HashMap<>();
    flatten(table.table("jndi"), "", jndi::put);
    Map<String, Path> files = new HashMap<>();
    flatten(
        table.table("jndi_files"), "", (k, v) -> files.put(k, table.toPath("jndi_files." + k, v)));
    if (!jndi.containsKey("java.naming.factory.initial")) {
      throw table.error("jndi.\"java.naming.factory.initial\"", "is required");
    }
    return new BrokerSettings(
        table.string("connection_factory", "ConnectionFactory"),
        table.string("user", null),
        table.file("password_file"),
        Map.copyOf(jndi),
        Map.copyOf(files));
  }

  /** JNDI keys contain dots, which TOML reads as nested tables unless the key is quoted. */
  private static void flatten(ConfigTable table, String prefix, BiConsumer<String, String> out) {
    for (String key : table.keys()) {
      if (table.isTable(key)) {
        flatten(table.table(key), prefix + key + ".", out);
      } else {
        out.accept(prefix + key, table.stringOrEmpty(key, ""));
      }
    }
  }

  private static Receive receive(ConfigTable table) {
    table.allow(
        "name lock client_id queue error_queue interface interface_property interface_prefix"
            + " id_property batch charset fence_queue forward_queue shadow_prefix"
            + " forward_incarnation");
    for (String key : List.of("shadow_prefix", "forward_incarnation")) {
      if (table.has(key) && !table.has("forward_queue")) {
        throw table.error(key, "needs forward_queue");
      }
    }
    if (!table.has("interface_property")) {
      if (!table.has("interface")) {
        throw table.error("interface", "or interface_property is required");
      }
      if (table.has("interface_prefix")) {
        throw table.error("interface_prefix", "needs interface_property");
      }
    }
    return new Receive(
        routeName(table),
        lock(table),
        table.required("queue"),
        table.required("error_queue"),
        ordoName(table, "interface", null),
        table.string("interface_property", null),
        prefix(table),
        table.string("id_property", null),
        table.integer("batch", 500, 1, BATCH_MAX),
        charset(table),
        table.string("forward_queue", null),
        ordoName(table, "shadow_prefix", null),
        table.integer("forward_incarnation", 1, 1, Integer.MAX_VALUE));
  }

  private static Send send(ConfigTable table) {
    table.allow(
        "name lock client_id interface destination queue state_queue skip_markers body charset"
            + " batch batch_bytes discover_ms fence_queue group_id own_prefix");
    String interfaces = table.required("interface");
    if (!interfaces.equals("*")) {
      checkName(table, "interface", interfaces.replaceFirst("\\*$", ""));
    }
    boolean ownsPrefix = table.flag("own_prefix", interfaces.endsWith("*"));
    if (ownsPrefix && !interfaces.endsWith("*")) {
      throw table.error("own_prefix", "needs an interface that ends in *");
    }
    return new Send(
        routeName(table),
        lock(table),
        interfaces,
        ordoName(table, "destination", "default"),
        table.required("queue"),
        table.required("state_queue"),
        table.choice("skip_markers", SkipMarkers.OMIT),
        table.choice("body", Body.AUTO),
        charset(table),
        table.integer("batch", 500, 1, BATCH_MAX),
        table.integer("batch_bytes", 512 << 10, 1, 16 << 20),
        table.duration("discover_ms", 5_000, 100, 60 * MINUTE_MS),
        table.flag("group_id", true),
        ownsPrefix);
  }

  private static Stage stage(ConfigTable table) {
    table.allow(
        "name lock client_id stage interface_prefix queue reply_queue concurrency timeout_ms"
            + " on_timeout body reply_body charset outcome_property reason_property outcomes"
            + " fence_queue");
    boolean exclusive = table.has("reply_queue");
    for (String key : List.of("lock", "client_id", "fence_queue")) {
      if (!exclusive && table.has(key)) {
        throw table.error(key, "needs reply_queue; without one, every bridge works on the stage");
      }
    }
    Map<String, Verdict> outcomes = new HashMap<>();
    for (Verdict verdict : Verdict.values()) {
      outcomes.put(verdict.name().toLowerCase(Locale.ROOT), verdict);
    }
    ConfigTable own = table.table("outcomes");
    own.keys().forEach(value -> outcomes.put(value, own.choice(value, Verdict.COMPLETE)));
    String name = routeName(table);
    return new Stage(
        name,
        exclusive ? lock(table) : null,
        ordoName(table, "stage", name),
        prefix(table),
        table.required("queue"),
        table.string("reply_queue", null),
        table.integer("concurrency", 16, 1, BATCH_MAX),
        table.duration("timeout_ms", 30_000, 100, 60 * MINUTE_MS),
        table.has("on_timeout") ? table.choice("on_timeout", OnTimeout.RETRY) : null,
        table.choice("body", Body.AUTO),
        table.choice("reply_body", ReplyBody.REPLACE),
        charset(table),
        table.string("outcome_property", Replies.OUTCOME_PROPERTY),
        table.string("reason_property", "OrdoReason"),
        Map.copyOf(outcomes));
  }

  private static String routeName(ConfigTable table) {
    String name = table.required("name");
    if (!ROUTE_NAME.matcher(name).matches()) {
      throw table.error(
          "name", "is \"" + name + "\"; expected 1 to 64 characters of A-Z, a-z, 0-9 and ._-");
    }
    return name;
  }

  private static Lock lock(ConfigTable table) {
    String name = routeName(table);
    return new Lock(
        ordoName(table, "lock", Config.LOCK_PREFIX + name),
        table.string("client_id", "ordo-" + name),
        table.string("fence_queue", null));
  }

  private static String prefix(ConfigTable table) {
    String prefix = table.stringOrEmpty("interface_prefix", "");
    return prefix.isEmpty() ? prefix : checkName(table, "interface_prefix", prefix);
  }

  private static String ordoName(ConfigTable table, String key, String fallback) {
    return table.has(key) ? checkName(table, key, table.required(key)) : fallback;
  }

  private static String checkName(ConfigTable table, String key, String name) {
    if (!ORDO_NAME.matcher(name).matches()) {
      throw table.error(key, "is \"" + table.required(key) + "\"; expected " + ORDO_NAME_RULE);
    }
    return name;
  }

  private static Charset charset(ConfigTable table) {
    String name = table.string("charset", null);
    if (name == null) {
      return null;
    }
    try {
      Charset charset = Charset.forName(name);
      if (!charset.canEncode()) {
        throw table.error("charset", "is \"" + name + "\", which Java can only decode");
      }
      return charset;
    } catch (IllegalArgumentException e) {
      throw table.error("charset", "is \"" + name + "\", which this Java runtime does not know");
    }
  }
}
