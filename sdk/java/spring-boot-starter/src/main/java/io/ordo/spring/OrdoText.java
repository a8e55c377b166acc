package io.ordo.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Sets the charset of the {@code String} payload and the {@code String} result of an {@link
 * OrdoWorker} or {@link OrdoConsumer} method. If either does not fit it, the attempt fails.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface OrdoText {
  /**
   * The charset's name, by default UTF-8. With {@link #hl7}, it applies if MSH-18 names no known
   * set. It may contain placeholders and expressions.
   */
  String charset() default "";

  /** Uses the set that MSH-18 names; see {@link io.ordo.Payloads#decodeHl7(byte[])}. */
  boolean hl7() default false;
}
