package io.ordo.examples;

import io.ordo.OrdoClient;
import io.ordo.Watch;
import io.ordo.WatchEvent;

/** Prints what happens to the messages of interfaces that start with "orders", until Ctrl-C. */
public final class WatchOutcomes {
  public static void main(String[] args) throws InterruptedException {
    try (OrdoClient client = OrdoClient.fromEnvironment();
        Watch watch = client.watch("orders", Watch.FROM_START)) {
      while (true) {
        // Store event.cursor(), and pass it instead of FROM_START to resume after a restart.
        WatchEvent event = watch.next();
        System.out.println(event.sequence() + ": " + event.kind());
      }
    }
  }
}
