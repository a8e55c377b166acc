package io.ordo.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Runs a method of a singleton bean for each message of a stage, on several threads at once.
 *
 * <p>The method may take, in any order, the {@link io.ordo.Assignment}, the payload (as {@code
 * byte[]}, {@code String} or {@code List<OrderItem>}), all headers as {@code Map<String, String>},
 * and single headers with {@link OrdoHeader}. A message that does not fit the parameters counts as
 * a failed attempt, without a call. Text is HL7 by its MSH-18 and otherwise UTF-8, unless {@link
 * OrdoText} says otherwise.
 *
 * <p>It returns {@code void} to complete the message unchanged, a {@code String} or {@code byte[]}
 * to replace the payload, an {@link io.ordo.Outcome}, or a {@code CompletionStage} of one of these.
 * An exception or a null result counts as a failed attempt.
 *
 * <p>Each method has its own worker, so that it cannot starve other stages. Chained stages need one
 * worker: set {@code ordo.worker.shared}, and leave out {@link #concurrency}.
 *
 * <p>Attributes may contain {@code ${...}} placeholders and <code>#{...}</code> expressions.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface OrdoWorker {
  /** The name of the stage. */
  String stage();

  /** Limits the worker to interfaces whose names start with this prefix. */
  String interfacePrefix() default "";

  /** The number of messages in progress at once. Defaults to {@code ordo.worker.concurrency}. */
  String concurrency() default "";
}
