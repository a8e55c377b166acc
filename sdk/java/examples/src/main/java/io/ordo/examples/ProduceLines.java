package io.ordo.examples;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.ordo.Message;
import io.ordo.OrdoClient;
import io.ordo.Producer;
import java.io.BufferedReader;
import java.io.InputStreamReader;

/** Sends each line of standard input to the interface "orders", in order, with many in flight. */
public final class ProduceLines {
  public static void main(String[] args) {
    try (OrdoClient client = OrdoClient.fromEnvironment()) {
      Producer producer = client.producer().start();
      var lines = new BufferedReader(new InputStreamReader(System.in, UTF_8.newDecoder())).lines();
      var messages = lines.map(line -> Message.of(line).withKey("customer-7"));
      // Waits for queue capacity, not for the response. Messages keep the order of these calls.
      var receipts = messages.map(message -> producer.sendAsync("orders", message)).toList();
      receipts.forEach(receipt -> System.out.println("accepted as " + receipt.join().sequence()));
    }
  }
}
