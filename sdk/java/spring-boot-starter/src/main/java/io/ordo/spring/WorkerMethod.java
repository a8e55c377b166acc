package io.ordo.spring;

import static java.util.concurrent.CompletableFuture.completedFuture;

import io.ordo.Assignment;
import io.ordo.Outcome;
import io.ordo.Worker;
import io.ordo.spring.HandlerMethod.UnfitMessageException;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;
import org.springframework.core.ResolvableType;

/** An {@link OrdoWorker} method as the handler of a stage. */
final class WorkerMethod {
  private final String name;
  private final HandlerMethod method;
  private final boolean returnsLater;
  private final Function<Object, Outcome> toOutcome;

  WorkerMethod(String name, HandlerMethod method) {
    this.name = name;
    this.method = method;
    ResolvableType type = method.returnType();
    returnsLater = CompletionStage.class.isAssignableFrom(type.toClass());
    if (!returnsLater && method.isAsync()) {
      throw new IllegalArgumentException(
          "with @Async the message would complete before the work is done; remove @Async, or return"
              + " a CompletableFuture");
    }
    toOutcome = converter(returnsLater ? type.as(CompletionStage.class).getGeneric(0) : type);
  }

  void addTo(Worker.Builder builder, String stage) {
    if (returnsLater) {
      builder.stageAsync(stage, this::handleAsync);
    } else {
      builder.stage(stage, this::handle);
    }
  }

  private Outcome handle(Assignment assignment) throws Exception {
    try {
      return toOutcome.apply(method.call(assignment));
    } catch (UnfitMessageException e) {
      return Outcome.retry(e.getMessage());
    }
  }

  private CompletionStage<Outcome> handleAsync(Assignment assignment) throws Exception {
    try {
      CompletionStage<?> result = (CompletionStage<?>) method.call(assignment);
      return result == null ? completedFuture(noResult()) : result.thenApply(toOutcome);
    } catch (UnfitMessageException e) {
      return completedFuture(Outcome.retry(e.getMessage()));
    }
  }

  private Function<Object, Outcome> converter(ResolvableType type) {
    Class<?> raw = type.toClass();
    if (raw == void.class || raw == Void.class) {
      return result -> Outcome.complete();
    }
    if (raw == Outcome.class) {
      return result -> result == null ? noResult() : (Outcome) result;
    }
    if (raw == String.class) {
      return result -> result == null ? noResult() : method.complete((String) result);
    }
    if (raw == byte[].class) {
      return result -> result == null ? noResult() : Outcome.complete((byte[]) result);
    }
    throw new IllegalArgumentException(
        "the result is a %s; it must be void, Outcome, String, byte[] or a CompletionStage of one"
            .formatted(method.returnType()));
  }

  private Outcome noResult() {
    return Outcome.retry(name + " returned null");
  }
}
