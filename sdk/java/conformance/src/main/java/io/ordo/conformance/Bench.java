package io.ordo.conformance;

import io.ordo.Consumer;
import io.ordo.Message;
import io.ordo.OrdoClient;
import io.ordo.Outcome;
import io.ordo.Producer;
import io.ordo.Worker;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicLong;

/** The command {@code bench}: a producer, a worker and a consumer in this process. */
final class Bench {
  private final Fields command;
  private final List<String> interfaces;
  private final AtomicLong undelivered;

  /** Completes with the time of the last delivery. */
  private final CompletableFuture<Long> done = new CompletableFuture<>();

  private Bench(Fields command) {
    this.command = command;
    interfaces = command.texts("interfaces");
    undelivered = new AtomicLong(command.number("messages"));
  }

  static double seconds(OrdoClient client, Fields command) {
    return new Bench(command).run(client);
  }

  private double run(OrdoClient client) {
    Worker.Builder stages =
        client
            .worker()
            .interfacePrefix(command.text("prefix"))
            .concurrency(command.count("concurrency"));
    command.texts("stages").forEach(stage -> stages.stage(stage, assignment -> Outcome.complete()));
    try (Producer producer = client.producer().start();
        Worker worker = stages.start();
        Consumer consumer = client.consumer().start()) {
      var _ =
          CompletableFuture.anyOf(worker.whenEnded(), consumer.whenEnded())
              .whenComplete((ended, failure) -> failOn(failure));
      interfaces.forEach(name -> receive(consumer, name));
      long start = System.nanoTime();
      send(producer);
      return (done.join() - start) / 1e9;
    }
  }

  private void receive(Consumer consumer, String name) {
    AtomicLong last = new AtomicLong();
    consumer.subscribe(
        name,
        delivery -> {
          long number = ByteBuffer.wrap(delivery.payload()).getLong();
          if (number != last.incrementAndGet()) {
            failOn(
                new IllegalStateException(name + " delivered " + number + " instead of " + last));
          } else if (undelivered.decrementAndGet() == 0) {
            done.complete(System.nanoTime());
          }
        });
  }

  private void send(Producer producer) {
    Semaphore inFlight = new Semaphore(command.count("in_flight"));
    ByteBuffer payload = ByteBuffer.allocate(command.count("payload_bytes"));
    int messages = command.count("messages");
    for (int n = 0; n < messages && !done.isDone(); n++) {
      inFlight.acquireUninterruptibly();
      payload.putLong(0, n / interfaces.size() + 1L);
      var _ =
          producer
              .sendAsync(interfaces.get(n % interfaces.size()), Message.of(payload.array()))
              .whenComplete((accepted, failure) -> {
                failOn(failure);
                inFlight.release();
              });
    }
  }

  private void failOn(Throwable failure) {
    if (failure != null) {
      done.completeExceptionally(failure);
    }
  }
}
