package io.ordo;

/** Works on one stage. It may block, and is called from several threads at once. */
@FunctionalInterface
public interface StageHandler {
  /** Returns the result. An exception or null counts as a failed attempt. */
  Outcome handle(Assignment assignment) throws Exception;
}
