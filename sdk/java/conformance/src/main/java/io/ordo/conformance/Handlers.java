package io.ordo.conformance;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.stream.Collectors.toMap;

import io.ordo.Answer;
import io.ordo.Assignment;
import io.ordo.Contents;
import io.ordo.Delivery;
import io.ordo.Outcome;
import io.ordo.Position;
import java.net.ConnectException;
import java.net.UnknownHostException;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;

/** Handlers that report each call to the suite, and block until it says how the call ends. */
final class Handlers {
  private final AtomicLong calls = new AtomicLong();
  private final Map<Long, BlockingQueue<Fields>> waiting = new ConcurrentHashMap<>();

  void returned(Fields command) {
    BlockingQueue<Fields> call = waiting.remove(command.number("call"));
    if (call != null) {
      call.add(command);
    }
  }

  Outcome work(String name, boolean items, Assignment assignment) throws InterruptedException {
    Fields event =
        contents(assignment)
            .with("event", "work")
            .with("interface", assignment.interfaceName())
            .with("stage", assignment.stage())
            .with("sequence", assignment.sequence())
            .with("message_id", assignment.messageId())
            .with("turn", assignment.turn())
            .with("attempts", assignment.attempts())
            .with("idempotency_key", assignment.idempotencyKey())
            .with("defer_state", new String(assignment.deferState(), UTF_8));
    if (items) {
      event.with(
          "items",
          assignment.orderItems().stream()
              .map(item -> Map.of("key", item.key(), "payload", item.decode(UTF_8)))
              .toList());
    } else {
      event.with("payload", assignment.decode(UTF_8));
    }
    Fields result = ask(name, event);
    return switch (result.text("outcome")) {
      case "complete" -> completion(result);
      case "retry" -> Outcome.retry(result.text("reason"));
      case "reject" -> Outcome.reject(result.text("reason"));
      case "filter" -> Outcome.filter(result.text("reason"));
      case "defer" -> Outcome.defer(result.after(), result.text("state").getBytes(UTF_8));
      case "unavailable" -> Outcome.unavailable(result.after(), result.text("reason"));
      default -> throw new IllegalStateException(result.text("reason"));
    };
  }

  Answer deliver(String name, Delivery delivery) throws Exception {
    Position position = delivery.position();
    Fields event =
        delivery
            .skip()
            .map(skip ->
                new Fields()
                    .with(
                        "skip",
                        Map.of(
                            "reason",
                            skip.reason().protocolName(),
                            "dead_letter",
                            skip.deadLetter())))
            .orElseGet(() -> contents(delivery).with("payload", delivery.decode(UTF_8)))
            .with("event", "delivery")
            .with("interface", delivery.interfaceName())
            .with("destination", delivery.destination())
            .with("epoch", delivery.epoch())
            .with(
                "position",
                Map.of(
                    "interface_id",
                    position.interfaceId(),
                    "incarnation",
                    position.incarnation(),
                    "sequence",
                    position.sequence()))
            .with("message_id", delivery.messageId())
            .with("attempts", delivery.attempts());
    Fields result = ask(name, event);
    return switch (result.text("outcome")) {
      case "throw_outage" -> throw outage(result.text("kind"), result.text("reason"));
      case "ack" -> Answer.ack();
      case "retry" -> Answer.retry(result.after(), result.text("reason"));
      case "reject" -> Answer.reject(result.text("reason"));
      case "unavailable" -> Answer.unavailable(result.after(), result.text("reason"));
      default -> throw new IllegalStateException(result.text("reason"));
    };
  }

  Map<String, Position> read(String name, List<String> interfaces) throws InterruptedException {
    Fields result = ask(name, new Fields().with("event", "read").with("interfaces", interfaces));
    if (!result.has("positions")) {
      throw new IllegalStateException(result.text("reason"));
    }
    Fields positions = result.object("positions");
    return positions.json().keySet().stream().collect(toMap(key -> key, positions::position));
  }

  private static Fields contents(Contents contents) {
    return new Fields().with("key", contents.keyText()).with("headers", contents.headers());
  }

  private static Outcome completion(Fields result) {
    Outcome outcome =
        result.has("payload") ? Outcome.complete(result.text("payload")) : Outcome.complete();
    outcome = outcome.withKey(result.optional("key").orElse("")).withHeaders(result.headers());
    var destinations = result.texts("destinations");
    return destinations.isEmpty() ? outcome : outcome.forDestinations(destinations);
  }

  private static Exception outage(String kind, String text) {
    return switch (kind) {
      case "refused" -> new ConnectException(text);
      case "unknown_host" -> new UnknownHostException(text);
      case "database_locked" -> new SQLException(text, "55P03");
      default -> new IllegalStateException(text, new ConnectException(text));
    };
  }

  private Fields ask(String name, Fields event) throws InterruptedException {
    long call = calls.incrementAndGet();
    BlockingQueue<Fields> result = new ArrayBlockingQueue<>(1);
    waiting.put(call, result);
    event.with("name", name).with("call", call).write();
    try {
      return result.take();
    } catch (InterruptedException e) {
      waiting.remove(call);
      new Fields().with("event", "aborted").with("name", name).with("call", call).write();
      throw e;
    }
  }
}
