package io.ordo.examples;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.ordo.Assignment;
import io.ordo.Message;
import io.ordo.OrderItem;
import io.ordo.OrdoClient;
import io.ordo.Outcome;
import io.ordo.Producer;
import java.io.IOException;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicBoolean;

/** Runs the stages of FIFO, SHIP and PARTS from the recipes, until Ctrl-C. */
public final class Recipes {
  private static final AtomicBoolean carrierIsUp = new AtomicBoolean();

  static Outcome check(Assignment work) {
    return work.decode(UTF_8).equals("13") ? Outcome.reject("unlucky") : Outcome.complete();
  }

  static Outcome enrich(Assignment work) throws InterruptedException {
    Thread.sleep(work.sequence() % 7 * 10);
    return Outcome.complete(work.decode(UTF_8) + ", enriched");
  }

  static String carrierApi(String idempotencyKey) throws IOException {
    // The simulated API is down for the first call.
    if (!carrierIsUp.getAndSet(true)) {
      throw new IOException("connection refused");
    }
    return "TRACK-" + idempotencyKey;
  }

  static Outcome book(Assignment work) {
    try {
      String order = work.header("order").orElseThrow();
      return Outcome.complete().withHeader("tracking", carrierApi(order));
    } catch (IOException e) {
      return Outcome.unavailable(Duration.ofMillis(200), "carrier.example:443 is down");
    }
  }

  static boolean hasShipped(Assignment work) {
    // A simulated parcel leaves after the first poll, unless it is on back order.
    return work.deferState().length > 0 && !work.decode(UTF_8).equals("backorder");
  }

  static Outcome track(Assignment work, Producer producer) {
    String number = work.header("tracking").orElseThrow();
    if (!hasShipped(work)) {
      return Outcome.defer(Duration.ofMillis(200), number.getBytes(UTF_8));
    }
    UUID id = UUID.nameUUIDFromBytes(number.getBytes(UTF_8));
    producer.send("MAIL", Message.of("shipped as " + number).withId(id).withKey(number));
    return Outcome.complete();
  }

  static Outcome cook(Assignment work) {
    for (OrderItem item : work.orderItems()) {
      System.out.println(item.key() + ": " + item.decode(UTF_8).strip());
    }
    return Outcome.complete();
  }

  public static void main(String[] args) throws InterruptedException {
    try (OrdoClient client = OrdoClient.fromEnvironment()) {
      Producer producer = client.producer().start();
      client
          .worker()
          .interfacePrefix("FIFO")
          .stage("check", Recipes::check)
          .stage("enrich", Recipes::enrich)
          .start();
      client
          .worker()
          .interfacePrefix("SHIP")
          .stage("book", Recipes::book)
          .stage("track", work -> track(work, producer))
          .start();
      client.worker().interfacePrefix("PARTS").stage("cook", Recipes::cook).start().run();
    }
  }
}
