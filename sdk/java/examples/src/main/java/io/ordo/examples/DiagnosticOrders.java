package io.ordo.examples;

import io.ordo.examples.diagnostics.Bridge;
import io.ordo.examples.diagnostics.Broker;
import io.ordo.examples.diagnostics.Hospital;
import io.ordo.examples.diagnostics.OrderStages;
import io.ordo.junit.OrdoServer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Deque;
import java.util.concurrent.ConcurrentLinkedDeque;
import org.apache.activemq.artemis.jms.client.ActiveMQConnectionFactory;
import org.springframework.boot.SpringApplication;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.StandardEnvironment;
import org.springframework.util.FileSystemUtils;

/**
 * Takes diagnostic orders from a JMS queue through three Spring workers to a laboratory's queue,
 * and fails unless they arrive once and in order. It starts and removes everything that it needs.
 *
 * <pre>
 * wards → JMS queue → bridge → validate → enrich → route → bridge → JMS queue → laboratory
 * </pre>
 */
public final class DiagnosticOrders {
  private static final Deque<AutoCloseable> started = new ConcurrentLinkedDeque<>();

  public static void main(String[] args) {
    // A hook, so that Ctrl-C also leaves nothing behind.
    Runtime.getRuntime().addShutdownHook(new Thread(DiagnosticOrders::stopAll));
    int status = 0;
    try {
      run();
    } catch (Exception e) {
      System.err.println("The example failed: " + e);
      status = 1;
    }
    stopAll();
    System.exit(status);
  }

  private static void run() throws Exception {
    Path directory = Files.createTempDirectory("ordo-example-");
    started.push(() -> FileSystemUtils.deleteRecursively(directory));

    System.out.println("Starting Ordo, ActiveMQ Artemis, the bridge and three Spring workers.");
    OrdoServer ordo = stopLater(OrdoServer.start());
    ordo.run(
        "interface",
        "create",
        "diagnostics",
        "--stage=validate",
        "--stage=enrich",
        "--stage=route");
    Broker broker = stopLater(new Broker(directory));
    Bridge bridge = stopLater(new Bridge(directory, ordo.address(), broker.url()));
    bridge.start();
    stopLater(startWorkers(ordo.address()));

    Hospital hospital = new Hospital(stopLater(new ActiveMQConnectionFactory(broker.url())));
    hospital.sendOrders();
    System.out.printf("The wards sent %d orders.%n", Hospital.ORDERS);
    int received = hospital.receiveOrders();
    bridge.close();
    hospital.checkNothingIsLeft();
    System.out.printf("The laboratory received %d, once each and in order.%n", received);
    System.out.println("The others are dead letters, which an operator can correct:");
    System.out.print(ordo.run("dlq", "list", "diagnostics"));
  }

  private static ConfigurableApplicationContext startWorkers(String cluster) {
    // Variables such as ORDO_CA are meant for another cluster.
    StandardEnvironment environment = new StandardEnvironment();
    environment.getPropertySources().remove("systemEnvironment");
    SpringApplication application = new SpringApplication(OrderStages.class);
    application.setEnvironment(environment);
    application.setRegisterShutdownHook(false);
    return application.run("--ordo.cluster=" + cluster, "--spring.main.banner-mode=off");
  }

  private static <T extends AutoCloseable> T stopLater(T part) {
    started.push(part);
    return part;
  }

  private static synchronized void stopAll() {
    while (!started.isEmpty()) {
      try {
        started.pop().close();
      } catch (Exception e) {
        System.err.println("Cleaning up failed: " + e);
      }
    }
  }
}
