package io.ordo.conformance;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.ordo.Consumer;
import io.ordo.Message;
import io.ordo.Order;
import io.ordo.OrderItem;
import io.ordo.Orders;
import io.ordo.OrdoClient;
import io.ordo.OrdoException;
import io.ordo.PositionStore;
import io.ordo.Producer;
import io.ordo.SubscribeTo;
import io.ordo.Watch;
import io.ordo.WatchEvent;
import io.ordo.Worker;
import io.ordo.admin.InterfaceConfig;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;

/**
 * Runs the commands of the conformance suite with the public API. tests/conformance/README.md
 * defines them.
 */
public final class Driver {
  /**
   * The suite's first calls wait behind a hundred TLS handshakes in a JVM that has just started.
   */
  private static final Duration CALL_MAX = Duration.ofSeconds(50);

  private final Handlers handlers = new Handlers();
  private final ExecutorService threads = Executors.newCachedThreadPool();
  private final Map<String, OrdoClient> clients = new ConcurrentHashMap<>();
  private final Map<String, Producer> producers = new ConcurrentHashMap<>();
  private final Map<String, Consumer> consumers = new ConcurrentHashMap<>();
  private final Map<String, Runnable> stops = new ConcurrentHashMap<>();

  private Driver() {}

  /** Reads commands until the end of the input. */
  public static void main(String[] arguments) throws IOException {
    int status = 1;
    try {
      Driver driver = new Driver();
      BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
      for (String line = input.readLine(); line != null; line = input.readLine()) {
        driver.accept(Fields.parse(line));
      }
      status = 0;
    } catch (RuntimeException e) {
      System.err.println("invalid command: " + e);
    } finally {
      // Workers and consumers would keep the JVM alive.
      System.exit(status);
    }
  }

  private void accept(Fields command) {
    if (command.text("op").equals("return")) {
      handlers.returned(command);
      return;
    }
    long id = command.number("id");
    CompletableFuture<Fields> reply;
    try {
      reply = start(command);
    } catch (RuntimeException e) {
      reply = CompletableFuture.failedFuture(e);
    }
    var _ =
        reply.exceptionally(Fields::failure).thenAccept(fields -> fields.with("id", id).write());
  }

  /** Starts a command without blocking. */
  private CompletableFuture<Fields> start(Fields command) {
    switch (command.text("op")) {
      case "connect" -> connect(command);
      case "producer" -> producer(command);
      case "worker" -> worker(command);
      case "consumer" -> consumer(command);
      case "check_positions" -> consumers.get(command.text("name")).checkPositions();
      case "watch" -> watch(command);
      case "send" -> {
        return send(command);
      }
      default -> {
        return CompletableFuture.supplyAsync(() -> call(command), threads);
      }
    }
    return CompletableFuture.completedFuture(new Fields());
  }

  /** Runs a command that blocks. */
  private Fields call(Fields command) {
    Fields reply = new Fields();
    switch (command.text("op")) {
      case "stop" -> stops.remove(command.text("name")).run();
      case "begin_order" ->
          orders(command).begin(command.text("interface"), command.uuid("order_id"));
      case "add_items" ->
          order(command)
              .add(
                  command.objects("items").stream()
                      .map(item -> OrderItem.of(item.text("key"), item.text("payload")))
                      .toList());
      case "finish_order" -> reply.with("sequence", order(command).finish(command.count("count")));
      case "abandon_order" -> order(command).abandon();
      case "create_interface" ->
          client(command)
              .admin()
              .timeout(CALL_MAX)
              .createInterface(
                  command.text("interface"),
                  InterfaceConfig.builder()
                      .stages(command.texts("stages").toArray(String[]::new))
                      .build());
      case "get_interface" ->
          reply.with(
              "last_sequence",
              client(command).admin().getInterface(command.text("interface")).lastSequence());
      case "bench" -> reply.with("seconds", Bench.seconds(client(command), command));
      default -> throw new IllegalArgumentException("unknown op " + command.text("op"));
    }
    return reply;
  }

  private OrdoClient client(Fields command) {
    return clients.get(command.text("client"));
  }

  private Orders orders(Fields command) {
    return client(command).orders().timeout(CALL_MAX);
  }

  private Order order(Fields command) {
    return orders(command).resume(command.text("interface"), command.uuid("order_id"));
  }

  private void connect(Fields command) {
    OrdoClient.Builder builder = OrdoClient.builder().addresses(command.texts("cluster"));
    command.optional("ca").map(Path::of).ifPresent(builder::ca);
    command.optional("token_file").map(Path::of).ifPresent(builder::tokenFile);
    if (command.has("cert")) {
      builder.certificate(Path.of(command.text("cert")), Path.of(command.text("key_file")));
    }
    clients.put(command.text("client"), builder.build());
  }

  private void producer(Fields command) {
    boolean retries = command.text("on_refusal").equals("retry");
    Producer producer =
        client(command)
            .producer()
            .onRefusal(retries ? Producer.OnRefusal.RETRY : Producer.OnRefusal.GIVE_UP)
            .start();
    producers.put(command.text("name"), producer);
    stops.put(command.text("name"), producer::close);
  }

  private CompletableFuture<Fields> send(Fields command) {
    Message message =
        Message.of(command.text("payload"))
            .withId(command.uuid("message_id"))
            .withKey(command.optional("key").orElse(""))
            .withHeaders(command.headers());
    return producers
        .get(command.text("name"))
        .sendAsync(command.text("interface"), message)
        .thenApply(accepted ->
            new Fields()
                .with("sequence", accepted.sequence())
                .with("duplicate", accepted.duplicate()));
  }

  private void worker(Fields command) {
    String name = command.text("name");
    boolean items = command.flag("items");
    Worker.Builder builder =
        client(command)
            .worker()
            .interfacePrefix(command.text("prefix"))
            .concurrency(command.count("concurrency"));
    for (String stage : command.texts("stages")) {
      builder.stage(stage, assignment -> handlers.work(name, items, assignment));
    }
    Worker worker = builder.start();
    stops.put(name, worker::close);
    reportFailure(name, worker.whenEnded());
  }

  private void consumer(Fields command) {
    String name = command.text("name");
    Consumer consumer = client(command).consumer().name(name).start();
    consumers.put(name, consumer);
    stops.put(name, consumer::close);
    command.objects("subscriptions").forEach(wanted -> subscribe(name, consumer, wanted));
  }

  private void subscribe(String name, Consumer consumer, Fields wanted) {
    String target = wanted.text("interface");
    String destination = wanted.text("destination");
    PositionStore store = (_, interfaces) -> handlers.read(name, interfaces);
    java.util.function.Consumer<SubscribeTo> subscriber =
        to -> {
          if (!wanted.texts("yields").contains(to.interfaceName())) {
            var subscription =
                consumer.subscribeAnswering(
                    to.receiver(wanted.optional("receiver").orElse("")).skipMarkers(true),
                    delivery -> handlers.deliver(name, delivery));
            reportFailure(name, subscription.whenEnded());
          }
        };
    if (!wanted.flag("is_prefix")) {
      SubscribeTo to = SubscribeTo.of(target).destination(destination);
      if (wanted.has("position")) {
        to = to.position(wanted.position("position"));
      }
      subscriber.accept(wanted.flag("has_store") ? to.positionStore(store) : to);
    } else if (wanted.flag("has_store")) {
      consumer.ownPrefix(target, destination, store, subscriber);
    } else {
      consumer.ownPrefix(target, destination, subscriber);
    }
  }

  private void watch(Fields command) {
    String name = command.text("name");
    Watch watch = client(command).watch(command.text("prefix"), command.text("cursor"));
    CompletableFuture<Void> ended = new CompletableFuture<>();
    var reader =
        threads.submit(() -> {
          try (watch) {
            while (true) {
              watched(name, watch.next());
            }
          } catch (OrdoException e) {
            ended.completeExceptionally(e);
          }
          return null;
        });
    stops.put(
        name,
        () -> {
          reader.cancel(true);
          watch.close();
        });
    reportFailure(name, ended);
  }

  private static void watched(String name, WatchEvent event) {
    new Fields()
        .with("event", "watched")
        .with("name", name)
        .with("cursor", event.cursor())
        .with("interface", event.interfaceName())
        .with("destination", event.destination())
        .with("sequence", event.sequence())
        .with("message_id", event.messageId())
        .with("kind", "WATCH_EVENT_KIND_" + event.kind().name())
        .write();
  }

  private static void reportFailure(String name, CompletableFuture<Void> ended) {
    var _ =
        ended.exceptionally(thrown -> {
          Fields.failure(thrown).with("event", "failed").with("name", name).write();
          return null;
        });
  }
}
