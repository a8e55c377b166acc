package io.ordo.examples.diagnostics;

import io.ordo.Outcome;
import io.ordo.spring.OrdoWorker;
import java.util.concurrent.ThreadLocalRandom;
import org.springframework.boot.autoconfigure.SpringBootApplication;

/** The application: three stages for HL7 orders. It has no code for JMS or for ordering. */
@SpringBootApplication(proxyBeanMethods = false)
public class OrderStages {
  @OrdoWorker(stage = "validate")
  Outcome validate(String order) {
    return order.contains("\rPID|") ? Outcome.complete() : Outcome.reject("no PID segment");
  }

  @OrdoWorker(stage = "enrich", concurrency = "32")
  String enrich(String order) throws InterruptedException {
    // Stands for a lookup of varying duration, which lets later orders overtake earlier ones.
    Thread.sleep(ThreadLocalRandom.current().nextInt(50));
    return order + "NTE|1||insurance checked\r";
  }

  @OrdoWorker(stage = "route")
  Outcome route(String order) {
    String bench = order.contains("|CBC") ? "hematology" : "chemistry";
    // The bridge turns headers into JMS properties.
    return Outcome.complete().withHeader("bench", bench);
  }
}
