package io.ordo.examples;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.ordo.Order;
import io.ordo.OrdoClient;
import java.time.Duration;
import java.util.UUID;

/** Builds one message for the interface "orders" from two items. */
public final class OrderInParts {
  public static void main(String[] args) {
    // With an id derived from the order number, every call can be repeated after a crash.
    UUID id = UUID.nameUUIDFromBytes("order-4711".getBytes(UTF_8));
    try (OrdoClient client = OrdoClient.fromEnvironment()) {
      Order order = client.orders().timeout(Duration.ofMinutes(1)).begin("orders", id);
      order.add("test-1", "glucose");
      order.add("test-2", "sodium");
      System.out.println("accepted as " + order.finish(2));
    }
  }
}
