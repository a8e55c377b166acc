package io.ordo.conformance;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import io.ordo.OrdoException;
import io.ordo.Position;
import io.ordo.Reason;
import io.ordo.RefusedException;
import io.ordo.UnsentException;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletionException;

/** A JSON object of the driver protocol. */
record Fields(JsonObject json) {
  private static final Gson GSON = new Gson();

  Fields() {
    this(new JsonObject());
  }

  static Fields parse(String line) {
    return new Fields(JsonParser.parseString(line).getAsJsonObject());
  }

  /** Returns an object with the field {@code error}. */
  static Fields failure(Throwable thrown) {
    Throwable cause = thrown instanceof CompletionException ? thrown.getCause() : thrown;
    String kind =
        cause instanceof RefusedException
            ? "refused"
            : cause instanceof UnsentException ? "unsent" : "unknown";
    Fields error = new Fields().with("kind", kind).with("text", cause.toString());
    if (cause instanceof OrdoException failure && failure.reason() != Reason.UNSPECIFIED) {
      error.with("reason", failure.reason().protocolName());
    }
    return new Fields().with("error", error.json);
  }

  Fields with(String name, Object value) {
    json.add(name, GSON.toJsonTree(value));
    return this;
  }

  boolean has(String name) {
    return json.has(name) && !json.get(name).isJsonNull();
  }

  String text(String name) {
    return json.get(name).getAsString();
  }

  Optional<String> optional(String name) {
    return has(name) ? Optional.of(text(name)) : Optional.empty();
  }

  long number(String name) {
    return json.get(name).getAsLong();
  }

  int count(String name) {
    return Math.toIntExact(number(name));
  }

  boolean flag(String name) {
    return has(name) && json.get(name).getAsBoolean();
  }

  UUID uuid(String name) {
    return UUID.fromString(text(name));
  }

  Duration after() {
    return Duration.ofMillis(number("after_ms"));
  }

  Fields object(String name) {
    return new Fields(json.getAsJsonObject(name));
  }

  Position position(String name) {
    Fields position = object(name);
    return new Position(
        position.uuid("interface_id"), position.count("incarnation"), position.number("sequence"));
  }

  List<String> texts(String name) {
    return list(name).stream().map(JsonElement::getAsString).toList();
  }

  List<Fields> objects(String name) {
    return list(name).stream().map(item -> new Fields(item.getAsJsonObject())).toList();
  }

  Map<String, String> headers() {
    Map<String, String> headers = new LinkedHashMap<>();
    if (has("headers")) {
      json.getAsJsonObject("headers")
          .asMap()
          .forEach((name, value) -> headers.put(name, value.getAsString()));
    }
    return headers;
  }

  private List<JsonElement> list(String name) {
    return has(name) ? json.getAsJsonArray(name).asList() : List.of();
  }

  /** Writes this object as one line to the suite. */
  void write() {
    byte[] line = (json + "\n").getBytes(UTF_8);
    System.out.write(line, 0, line.length);
    System.out.flush();
  }
}
