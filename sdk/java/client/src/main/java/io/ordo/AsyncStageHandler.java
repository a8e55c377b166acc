package io.ordo;

import java.util.concurrent.CompletionStage;

/** Works on one stage without occupying a thread while it waits. */
@FunctionalInterface
public interface AsyncStageHandler {
  /** Returns the future result. A failure or null counts as a failed attempt. */
  CompletionStage<Outcome> handle(Assignment assignment) throws Exception;
}
