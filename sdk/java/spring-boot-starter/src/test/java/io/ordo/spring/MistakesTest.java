package io.ordo.spring;

import static io.ordo.spring.Support.application;
import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.params.provider.Arguments.arguments;

import io.ordo.Assignment;
import io.ordo.Delivery;
import io.ordo.Outcome;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.context.annotation.Scope;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.transaction.annotation.Transactional;

/** Mistakes in annotated methods fail the startup, with the method's name. */
class MistakesTest {
  static Stream<Arguments> mistakes() {
    return Stream.of(
        arguments(WrongParameter.class, "parameter 1 is a io.ordo.Delivery; it must be Assignment"),
        arguments(WrongItems.class, "parameter 1 is a java.util.List<java.lang.String>"),
        arguments(TwoPayloads.class, "parameter 2 is a second payload"),
        arguments(WrongHeader.class, "an @OrdoHeader must be String or Optional<String>"),
        arguments(WrongResult.class, "the result is a boolean"),
        arguments(WrongFuture.class, "CompletableFuture<java.lang.Integer>; it must be"),
        arguments(WrongAnswer.class, "it must be void or Answer"),
        arguments(Static.class, "must not be static"),
        arguments(Prototype.class, "must be a singleton"),
        arguments(AsyncWorker.class, "with @Async"),
        arguments(AsyncConsumer.class, "with @Async"),
        arguments(EmptyStage.class, "stage has the name \"\""),
        arguments(InvalidInterface.class, "a b"),
        arguments(NoInterface.class, "interfaces is empty"),
        arguments(OwnedName.class, "ownPrefix needs an interfacePrefix"),
        arguments(UnknownPlaceholder.class, "app.missing"),
        arguments(TextConcurrency.class, "concurrency is \"many\""),
        arguments(ZeroConcurrency.class, "concurrency is 0"),
        arguments(MarkersWithPayload.class, "a skip marker has no payload"),
        arguments(UnknownPositions.class, "missingBean"),
        arguments(SameStage.class, "also handles the stage \"s\""),
        arguments(SameDestination.class, "already consumes the destination \"default\" of \"i\""));
  }

  @ParameterizedTest
  @MethodSource("mistakes")
  void aMistakeFailsTheStartup(Class<?> bean, String text) {
    application()
        .withUserConfiguration(bean)
        .run(context ->
            assertThat(context)
                .getFailure()
                .hasMessageContaining(bean.getName() + ".handle")
                .hasMessageContaining(text));
  }

  @Test
  void aTransactionMayCommitAfterAnExceptionOnlyIfItSaysSo() {
    var application =
        application()
            .withPropertyValues("ordo.auto-startup=false")
            .withBean(AnnotationTransactionAttributeSource.class);
    application
        .withUserConfiguration(Commits.class)
        .run(context ->
            assertThat(context)
                .getFailure()
                .hasMessageContaining("Commits.handle: it commits its transaction when it throws")
                .hasMessageContaining("java.io.IOException"));
    application
        .withUserConfiguration(Transactions.class)
        .run(context -> assertThat(context).hasNotFailed());
  }

  @Transactional
  static class Commits {
    @OrdoConsumer("a")
    public void handle() throws IOException {}
  }

  @Transactional
  static class Transactions {
    @OrdoConsumer("a")
    @Transactional(noRollbackFor = IOException.class)
    public void commits() throws IOException {}

    @OrdoConsumer("d")
    @Transactional(readOnly = true)
    public void reads() throws IOException {}

    @OrdoConsumer("b")
    public void throwsOnlyUnchecked() {}

    @OrdoConsumer("c")
    @Transactional(rollbackFor = IOException.class)
    public void rollsBack() throws IOException {}
  }

  @Test
  void aMethodThatWouldBypassItsProxyFailsTheStartup() {
    application()
        .withBean("proxied", Object.class, () -> new ProxyFactory(new Final()).getProxy())
        .run(context ->
            assertThat(context)
                .getFailure()
                .hasMessageContaining("Final.handle")
                .hasMessageContaining("neither final nor private"));
  }

  static class Final {
    @OrdoWorker(stage = "s")
    final void handle() {}
  }

  static class WrongParameter {
    @OrdoWorker(stage = "s")
    void handle(Delivery delivery) {}
  }

  static class WrongItems {
    @OrdoWorker(stage = "s")
    void handle(List<String> items) {}
  }

  static class TwoPayloads {
    @OrdoWorker(stage = "s")
    void handle(String text, String ward) {}
  }

  static class WrongHeader {
    @OrdoWorker(stage = "s")
    void handle(@OrdoHeader("bed") int bed) {}
  }

  static class WrongResult {
    @OrdoWorker(stage = "s")
    boolean handle() {
      return false;
    }
  }

  static class WrongFuture {
    @OrdoWorker(stage = "s")
    CompletableFuture<Integer> handle() {
      return CompletableFuture.completedFuture(1);
    }
  }

  static class WrongAnswer {
    @OrdoConsumer("i")
    Outcome handle() {
      return Outcome.complete();
    }
  }

  static class Static {
    @OrdoWorker(stage = "s")
    static void handle() {}
  }

  @Scope("prototype")
  static class Prototype {
    @OrdoWorker(stage = "s")
    void handle() {}
  }

  static class AsyncWorker {
    @Async
    @OrdoWorker(stage = "s")
    void handle() {}
  }

  @Async
  static class AsyncConsumer {
    @OrdoConsumer("i")
    void handle() {}
  }

  static class EmptyStage {
    @OrdoWorker(stage = "")
    void handle() {}
  }

  static class InvalidInterface {
    @OrdoConsumer("a b")
    void handle() {}
  }

  static class OwnedName {
    @OrdoConsumer(interfaces = "i", ownPrefix = true)
    void handle() {}
  }

  static class NoInterface {
    @OrdoConsumer
    void handle() {}
  }

  static class UnknownPlaceholder {
    @OrdoWorker(stage = "${app.missing}")
    void handle() {}
  }

  static class TextConcurrency {
    @OrdoWorker(stage = "s", concurrency = "many")
    void handle() {}
  }

  static class ZeroConcurrency {
    @OrdoWorker(stage = "s", concurrency = "0")
    void handle() {}
  }

  static class MarkersWithPayload {
    @OrdoConsumer(interfaces = "i", skipMarkers = true)
    void handle(String text) {}
  }

  static class UnknownPositions {
    @OrdoConsumer(interfaces = "i", positions = "missingBean")
    void handle() {}
  }

  static class SameStage {
    @OrdoWorker(stage = "s")
    void handle() {}

    @OrdoWorker(stage = "s", interfacePrefix = "lab/")
    void handle(Assignment assignment) {}
  }

  static class SameDestination {
    @OrdoConsumer("i")
    void handle() {}

    @OrdoConsumer("h,i")
    void handle(String text) {}
  }
}
