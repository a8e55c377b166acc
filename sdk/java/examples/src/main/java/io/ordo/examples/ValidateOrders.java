package io.ordo.examples;

import io.ordo.Assignment;
import io.ordo.OrdoClient;
import io.ordo.Outcome;

/** Processes the stage "validate" of every interface until Ctrl-C. */
public final class ValidateOrders {
  static Outcome validate(Assignment assignment) {
    String text = assignment.text().strip();
    return text.isEmpty()
        ? Outcome.filter("nothing in it")
        : Outcome.complete(text).withHeader("validated", "yes");
  }

  public static void main(String[] args) throws InterruptedException {
    try (OrdoClient client = OrdoClient.fromEnvironment()) {
      // Ctrl-C drains the worker: it finishes and reports the work in flight.
      client.worker().stage("validate", ValidateOrders::validate).start().run();
    }
  }
}
