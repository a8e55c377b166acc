package io.ordo.bridge;

import static io.ordo.bridge.Configs.BROKER;
import static io.ordo.bridge.Configs.CLUSTER;
import static io.ordo.bridge.Configs.RECEIVE;
import static io.ordo.bridge.Configs.SEND;
import static io.ordo.bridge.Configs.STAGE;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.params.provider.Arguments.arguments;

import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.MethodSource;

class ConfigReaderTest {
  private static final Path EXAMPLE = Path.of("../../../cluster/jms-bridge.toml");

  @Test
  void theExampleIsValidWithAndWithoutItsOptionalSettings() throws Exception {
    assertThat(ConfigReader.read(EXAMPLE).routes()).hasSize(3);
    String all = Files.readString(EXAMPLE).replaceAll("(?m)^# (\\w+ = |\\[\\w+]$)", "$1");
    assertThat(ConfigReader.parse(all).credentials().tokenFile()).isNotNull();
  }

  @Test
  void aRouteGetsItsLockAndClientIdFromItsName() {
    Config config = Configs.with(RECEIVE + STAGE);
    assertThat(config.routes().get(0).lock())
        .isEqualTo(new Config.Lock("jms-bridge/in", "ordo-in", null));
    assertThat(config.routes().get(1).lock()).isNull();
    assertThat(Configs.with(STAGE + "reply_queue = 'r'").routes().get(0).lock()).isNotNull();
  }

  @Test
  void aPrefixIsOwnedAndANameIsNot() {
    assertThat(Configs.route(SEND, Config.Send.class).ownsPrefix()).isTrue();
    assertThat(Configs.route(SEND.replace("*", "a"), Config.Send.class).ownsPrefix()).isFalse();
  }

  @Test
  void jndiKeysMayBeQuotedOrDotted() {
    assertThat(Configs.with(STAGE).broker().jndi())
        .containsOnlyKeys("java.naming.factory.initial", "java.naming.provider.url");
  }

  @Test
  void filesMayHaveAByteOrderMark(@TempDir Path directory) throws Exception {
    Path file = directory.resolve("bridge.toml");
    for (var charset : List.of(StandardCharsets.UTF_8, StandardCharsets.UTF_16LE)) {
      Files.writeString(file, "\ufeff" + CLUSTER + BROKER + STAGE, charset);
      assertThat(ConfigReader.read(file).routes()).hasSize(1);
    }
  }

  @ParameterizedTest
  @CsvSource({"250,250", "'\"250\"',250", "'\"1m30s\"',90000", "'\"1.5S\"',1500"})
  void durationsAreMillisecondsOrHaveUnits(String value, long ms) {
    assertThat(Configs.route(STAGE + "timeout_ms = " + value, Config.Stage.class).timeout())
        .isEqualTo(Duration.ofMillis(ms));
  }

  @Test
  void aSyntaxErrorGivesTheLineButNotItsText() {
    assertThatThrownBy(() -> ConfigReader.parse(CLUSTER + "password = hunter2\n"))
        .hasMessageContaining("line 2")
        .hasMessageNotContaining("hunter2");
  }

  @ParameterizedTest
  @MethodSource
  void mistakesAreNamed(String top, String routes, String expected) {
    assertThatThrownBy(() -> ConfigReader.parse(top + "\n" + BROKER + routes))
        .isInstanceOf(ConfigException.class)
        .hasMessageContaining(expected);
  }

  static Stream<org.junit.jupiter.params.provider.Arguments> mistakesAreNamed() {
    String otherSend = SEND.replace("\"out\"", "\"out2\"");
    String forward = RECEIVE + "forward_queue = 'old'\n";
    String fence = "fence_queue = 'fence'\n";
    String bare = STAGE.replace("reply_body", "# reply_body");
    return Stream.of(
        arguments(
            CLUSTER,
            bare + bare.replace("validate", "enrich") + "outcome_property = 'status'",
            "reply_body is missing from [[stage]] validate, enrich; add reply_body = "),
        arguments(CLUSTER, RECEIVE + "shadow_prefix = 's/'", "shadow_prefix needs forward_queue"),
        arguments(CLUSTER, RECEIVE + "forward_incarnation = 2", "needs forward_queue"),
        arguments(CLUSTER, forward + "forward_incarnation = 0", "is 0; it must be from 1 to"),
        arguments(CLUSTER, forward + "shadow_prefix = ''", "shadow_prefix must not be empty"),
        arguments(CLUSTER, forward + "shadow_prefix = 'R'", "interface is \"RAD\", which starts"),
        arguments(CLUSTER, forward + "shadow_prefix = 'jms'", "overlaps the names of locks"),
        arguments(
            CLUSTER,
            forward + "shadow_prefix = 's/'\ninterface_property = 'p'\ninterface_prefix = 's/a'",
            "interface_prefix is \"s/a\", which starts with a shadow_prefix"),
        arguments(CLUSTER, RECEIVE + "forward_queue = 'orders'", "also the queue of route in"),
        arguments(CLUSTER, RECEIVE + "forward_queue = 'errors'", "also the error_queue of"),
        arguments(CLUSTER, forward + SEND.replace("lab", "old"), "also the queue of route out"),
        arguments(CLUSTER, RECEIVE + fence + SEND + fence, "also the fence_queue of route out"),
        arguments(CLUSTER, SEND + "fence_queue = 'state'", "also the state_queue of route out"),
        arguments(CLUSTER, STAGE + fence, "stage[0].fence_queue needs reply_queue"),
        arguments(CLUSTER, SEND + "group_id = 'no'", "group_id must be true or false"),
        arguments(CLUSTER, SEND.replace("*", "a") + "own_prefix = true", "that ends in *"),
        arguments("", STAGE, "cluster is required"),
        arguments("cluster = 'a:1'", STAGE, "cluster must be a list of strings"),
        arguments(CLUSTER, "", "there is no route"),
        arguments(CLUSTER + "htttp = 1", STAGE, "htttp is an unknown key"),
        arguments(CLUSTER + "http = '127.0.0.1'", STAGE, "http is \"127.0.0.1\""),
        arguments(CLUSTER + "pause_ms_max = 100", STAGE, "is 100 ms; it must be from 500 to"),
        arguments(CLUSTER + "[credentials]\nkey = 'k'", STAGE, "must be set together"),
        arguments(CLUSTER + "[broker]\npassword = 'x'", STAGE, "broker.password is an unknown"),
        arguments(CLUSTER, "[stage]\nname = 'a'", "must be written as [[stage]]"),
        arguments(CLUSTER, RECEIVE + "batch = 0", "receive[0].batch is 0; it must be from 1 to"),
        arguments(CLUSTER, RECEIVE + "id_property = ''", "id_property must not be empty"),
        arguments(CLUSTER, RECEIVE + "charset = 'x y'", "charset is \"x y\""),
        arguments(CLUSTER, RECEIVE + "interface_prefix = 'a'", "needs interface_property"),
        arguments(CLUSTER, RECEIVE + "lock = 'RAD'", "reserved for a lock"),
        arguments(CLUSTER, RECEIVE.replace("\"errors", "\"orders"), "are both \"orders\""),
        arguments(CLUSTER, RECEIVE + RECEIVE, "both have the name \"in\""),
        arguments(CLUSTER, RECEIVE + RECEIVE.replace("\"in\"", "'b'"), "both consume the queue"),
        arguments(CLUSTER, RECEIVE + SEND + "client_id = 'ordo-in'", "both have the client_id"),
        arguments(CLUSTER, RECEIVE + SEND.replace("\"state\"", "'orders'"), "both consume"),
        arguments(CLUSTER, SEND.replace("in/*", "*/in"), "send[0].interface is \"*/in\""),
        arguments(CLUSTER, SEND + otherSend.replace("in/*", "in/a"), "both deliver"),
        arguments(CLUSTER, SEND + "skip_markers = 'no'", "expected one of omit, send"),
        arguments(CLUSTER, SEND.replace("\"out\"", "\"o'ut\""), "send[0].name is"),
        arguments(CLUSTER, STAGE + "timeout_ms = '5M'", "expected a duration"),
        arguments(CLUSTER, STAGE + "timeout_ms = '100.5ms'", "not whole milliseconds"),
        arguments(CLUSTER, STAGE + "lock = 'a'", "stage[0].lock needs reply_queue"),
        arguments(CLUSTER, STAGE + "outcomes = { A = 'drop' }", "outcomes.A is \"drop\""));
  }
}
