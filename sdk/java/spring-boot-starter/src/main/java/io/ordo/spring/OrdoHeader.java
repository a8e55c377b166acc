package io.ordo.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Passes one header to an {@link OrdoWorker} or {@link OrdoConsumer} method. The parameter is a
 * {@code String}, in which case a missing header is a failed attempt, or an {@code
 * Optional<String>}.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.PARAMETER)
public @interface OrdoHeader {
  /** The name of the header. */
  String value();
}
