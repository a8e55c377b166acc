package io.ordo.spring;

import static io.ordo.spring.Support.application;
import static io.ordo.spring.Support.eventually;
import static org.assertj.core.api.Assertions.assertThat;

import io.ordo.Admin;
import io.ordo.Consumer;
import io.ordo.Delivery;
import io.ordo.Health;
import io.ordo.Message;
import io.ordo.OrdoClient;
import io.ordo.OutageRule;
import io.ordo.Outcome;
import io.ordo.Producer;
import io.ordo.Worker;
import io.ordo.admin.InterfaceConfig;
import io.ordo.junit.OrdoServer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.health.contributor.Status;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;

/** Starting, draining, restarting after a failure, and the health that goes with each. */
class LifecycleTest {
  @Test
  void shutdownLetsHandlersFinishAndSendBeforeBeansAreDestroyed() {
    application()
        .withPropertyValues(
            "ordo.auto-startup=false",
            "ordo.worker.drain-timeout=5m",
            "ordo.consumer.close-timeout=5m")
        .withBean("slow", Slow.class)
        .run(context -> {
          Admin admin = context.getBean(Admin.class);
          admin.createInterface("drain/work", InterfaceConfig.builder().stages("slow").build());
          admin.createInterfaces(List.of("drain/receive", "drain/out"), InterfaceConfig.defaults());
          context.getBean(Producer.class).send("drain/work", Message.of("x"));
          context.getBean(Producer.class).send("drain/receive", Message.of("x"));
          OrdoHandlers handlers = context.getBean(OrdoHandlers.class);
          Slow slow = context.getBean(Slow.class);
          handlers.start();
          eventually().until(() -> slow.begun.getCount() == 0);

          CompletableFuture<Void> closed = CompletableFuture.runAsync(context::close);
          eventually()
              .until(() -> handlers.health().values().stream().allMatch(Endpoint.STOPPED::equals));
          assertThat(closed).isNotDone();
          slow.finish.countDown();
          eventually().until(closed::isDone);

          assertThat(slow.events).containsExactly("finished", "finished", "destroyed");
        });

    application()
        .run(context -> {
          Admin admin = context.getBean(Admin.class);
          assertThat(admin.getInterface("drain/work").watermark()).isEqualTo(1);
          assertThat(admin.getInterface("drain/receive").destination("default").checkpoint())
              .isEqualTo(1);
          assertThat(admin.getInterface("drain/out").lastSequence()).isEqualTo(2);
        });
  }

  @Test
  void handlersBehindAnInterfaceProxyCanBeStartedStoppedAndStartedAgain() {
    List<String> received = new CopyOnWriteArrayList<>();
    application()
        .withPropertyValues("ordo.auto-startup=false", "names=manual")
        .withBean("app", Object.class, () -> new ProxyFactory(new Receiver(received)).getProxy())
        .run(context -> {
          context.getBean(Admin.class).createInterface("manual", withStage());
          OrdoHandlers handlers = context.getBean(OrdoHandlers.class);
          assertThat(handlers.isRunning()).isFalse();
          eventually().until(() -> status(context).equals(Status.UP));

          for (String text : List.of("first", "second")) {
            context.getBean(Producer.class).send("manual", Message.of(text));
            handlers.start();
            handlers.start();
            eventually().until(() -> received.contains(text));
            handlers.stop();
            handlers.stop();
          }
          assertThat(received).containsExactly("first", "second");
        });
  }

  @Test
  void methodsShareAWorkerOnRequestUnlessTheyHaveTheirOwnLimitOrPrefix() {
    application()
        .withPropertyValues("ordo.worker.shared=true")
        .withBean("app", Stages.class)
        .run(context -> {
          Admin admin = context.getBean(Admin.class);
          admin.createInterface(
              "sharing", InterfaceConfig.builder().stages("s1", "s2", "s3", "s4").build());
          context.getBean(Producer.class).send("sharing", Message.of("x"));
          eventually().until(() -> admin.getInterface("sharing").watermark() == 1);
          assertThat(context.getBean(OrdoHandlers.class).health())
              .containsOnlyKeys("app.first", "app.second", "app.limited", "app.prefixed");

          Map<String, Endpoint> endpoints =
              new EndpointScanner(
                      context.getBeanFactory(),
                      context.getBean(OrdoClient.class),
                      context.getBean(OrdoProperties.class))
                  .scan();
          assertThat(endpoints.get("app.first")).isSameAs(endpoints.get("app.second"));
          assertThat(endpoints.values().stream().distinct().map(Endpoint::name))
              .containsExactly("shared", "app.limited", "shared/shar");
        });
  }

  @Test
  void anUnknownInterfaceIsDownUntilItExistsAndStopsNoOther() {
    List<String> received = new CopyOnWriteArrayList<>();
    application()
        .withPropertyValues("ordo.restart-interval=200ms", "names=early,late")
        .withBean("app", Receiver.class, received)
        .run(context -> {
          Admin admin = context.getBean(Admin.class);
          Producer producer = context.getBean(Producer.class);
          admin.createInterface("early");
          producer.send("early", Message.of("first"));
          eventually().until(() -> received.contains("first"));
          awaitDown(context, "app.receive", "FAILED: .*late.*");

          admin.createInterface("late");
          producer.send("late", Message.of("second"));
          eventually().until(() -> received.contains("second"));
          eventually().until(() -> status(context).equals(Status.UP));
        });
  }

  @Test
  void refusedCredentialsAreDownUntilTheTokenFileIsReplaced(@TempDir Path directory)
      throws Exception {
    List<String> received = new CopyOnWriteArrayList<>();
    try (SecuredNode node = new SecuredNode(directory)) {
      node.run("interface create secured --stage pass");
      for (String name : List.of("old", "new")) {
        node.run("token create " + name + " --out " + name + ".token");
        node.run("access grant token:" + name + " worker --all");
        node.run("access grant token:" + name + " consumer --all");
      }
      ApplicationContextRunner secured =
          application()
              .withPropertyValues(
                  "ordo.cluster=" + node.address(), "ordo.ca=" + directory.resolve("pki/ca.crt"));
      secured
          .withPropertyValues(
              "ordo.cert=" + directory.resolve("pki/admin.crt"),
              "ordo.key-file=" + directory.resolve("pki/admin.key"))
          .run(context -> context.getBean(Producer.class).send("secured", Message.of("x")));
      node.run("token revoke old");

      Path token = directory.resolve("old.token");
      secured
          .withPropertyValues(
              "ordo.token-file=" + token, "ordo.restart-interval=500ms", "names=secured")
          .withBean("app", Receiver.class, received)
          .run(context -> {
            awaitDown(context, "app.work", "FAILED: .*");
            awaitDown(context, "app.receive", "FAILED: .*");

            Files.move(directory.resolve("new.token"), token, StandardCopyOption.ATOMIC_MOVE);
            eventually().until(() -> received.contains("x"));
            eventually().until(() -> status(context).equals(Status.UP));
          });
    }
  }

  @Test
  void anUnreachableClusterIsDownAndDoesNotPreventTheStartup() {
    try (OrdoServer server = OrdoServer.start()) {
      server.run("interface", "create", "outage");
      server.kill();
      application()
          .withPropertyValues("ordo.cluster=" + server.address())
          .run(context -> awaitDown(context, "cluster", ".+"));
      application()
          .withPropertyValues("ordo.cluster=" + server.address(), "names=outage")
          .withBean("app", Receiver.class, List.of())
          .run(context -> {
            awaitDown(context, "app.work", "CONNECTING.*");
            awaitDown(context, "app.receive", "CONNECTING.*");

            server.restart();
            eventually().until(() -> status(context).equals(Status.UP));
            assertThat(context.getBean(OrdoHandlers.class).health().values())
                .extracting(Health::state)
                .containsExactly(Health.State.CONNECTED, Health.State.CONNECTED);
          });
    }
  }

  @Test
  void theApplicationsOwnWorkerAndConsumerBeansCountForHealth() {
    application()
        .withUserConfiguration(OwnBeans.class)
        .run(context -> {
          awaitDown(context, "ownConsumer", "FAILED: .*never-created.*");
          awaitDown(context, "ownWorker", "CONNECTED");
        });
  }

  private static InterfaceConfig withStage() {
    return InterfaceConfig.builder().stages("pass").build();
  }

  private static Status status(ApplicationContext context) {
    return context.getBean(HealthIndicator.class).health().getStatus();
  }

  private static void awaitDown(ApplicationContext context, String part, String pattern) {
    eventually()
        .untilAsserted(() -> {
          var health = context.getBean(HealthIndicator.class).health();
          assertThat(health.getStatus()).isEqualTo(Status.DOWN);
          assertThat(health.getDetails().get(part)).asString().matches(pattern);
        });
  }

  static class OwnBeans {
    @Bean
    Worker ownWorker(OrdoClient client) {
      return client.worker().stage("own", assignment -> Outcome.complete()).start();
    }

    @Bean
    Consumer ownConsumer(OrdoClient client) {
      Consumer consumer = client.consumer().start();
      consumer.subscribe("never-created", delivery -> {});
      return consumer;
    }
  }

  static class Stages {
    @OrdoWorker(stage = "s1")
    void first() {}

    @OrdoWorker(stage = "s2")
    CompletableFuture<Outcome> second() {
      return CompletableFuture.completedFuture(Outcome.complete());
    }

    @OrdoWorker(stage = "s3", concurrency = "1")
    void limited() {}

    @OrdoWorker(stage = "s4", interfacePrefix = "shar")
    void prefixed() {}
  }

  interface Handlers {
    @OrdoWorker(stage = "pass")
    void work();

    void receive(String text);
  }

  static class Receiver implements Handlers {
    private final List<String> received;

    Receiver(List<String> received) {
      this.received = received;
    }

    @Override
    public void work() {}

    @Override
    @OrdoConsumer("${names}")
    public void receive(String text) {
      received.add(text);
    }
  }

  @Test
  void aPrefixFindsNewInterfacesAndABeanDecidesWhatIsAnOutage() {
    application()
        .withBean("wards", Wards.class)
        .withBean(OutageRule.class, () -> IllegalStateException.class::isInstance)
        .run(context -> {
          List<String> calls = context.getBean(Wards.class).calls;
          for (String name : List.of("found/a", "found/b")) {
            context.getBean(Admin.class).createInterface(name);
            context.getBean(Producer.class).send(name, Message.of("x"));
            eventually()
                .until(() ->
                    context
                            .getBean(Admin.class)
                            .getInterface(name)
                            .destination("default")
                            .checkpoint()
                        == 1);
          }
          assertThat(calls).containsExactly("found/a 0", "found/a 0", "found/b 0");
        });
  }

  static class Wards {
    final List<String> calls = new CopyOnWriteArrayList<>();

    @OrdoConsumer(interfacePrefix = "found/")
    public void receive(Delivery delivery) {
      calls.add(delivery.interfaceName() + " " + delivery.attempts());
      if (calls.size() == 1) {
        throw new IllegalStateException();
      }
    }
  }

  static class Slow implements DisposableBean {
    final CountDownLatch begun = new CountDownLatch(2);
    final CountDownLatch finish = new CountDownLatch(1);
    final List<String> events = new CopyOnWriteArrayList<>();
    private final Producer producer;

    Slow(Producer producer) {
      this.producer = producer;
    }

    @OrdoWorker(stage = "slow")
    @OrdoConsumer("drain/receive")
    void handle() throws InterruptedException {
      begun.countDown();
      finish.await();
      producer.send("drain/out", Message.of("y"));
      events.add("finished");
    }

    @Override
    public void destroy() {
      events.add("destroyed");
    }
  }
}
