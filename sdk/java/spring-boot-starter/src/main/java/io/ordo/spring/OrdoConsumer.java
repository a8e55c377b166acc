package io.ordo.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.springframework.core.annotation.AliasFor;

/**
 * Runs a method of a singleton bean for each message of a destination. Each interface is handled in
 * sequence order, and different interfaces concurrently.
 *
 * <p>The method may take, in any order, the {@link io.ordo.Delivery}, the payload (as {@code
 * byte[]}, {@code String} or {@code List<OrderItem>}), all headers as {@code Map<String, String>},
 * and single headers with {@link OrdoHeader}. A message that does not fit the parameters counts as
 * a failed attempt, without a call. Text is HL7 by its MSH-18 and otherwise UTF-8, unless {@link
 * OrdoText} says otherwise.
 *
 * <p>It returns {@code void} to acknowledge the message, or an {@link io.ordo.Answer}. An exception
 * or a null result counts as a failed attempt, unless the {@link io.ordo.OutageRule} bean, or else
 * the standard rule, takes the exception for an outage.
 *
 * <p>Text attributes may contain {@code ${...}} placeholders and <code>#{...}</code> expressions.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface OrdoConsumer {
  /** The same as {@link #interfaces}. */
  @AliasFor("interfaces")
  String[] value() default {};

  /** The names of the interfaces. Each element may be a comma-separated list. */
  @AliasFor("value")
  String[] interfaces() default {};

  /**
   * In place of names: all interfaces with this prefix that have the destination, also later ones.
   */
  String interfacePrefix() default "";

  /**
   * Whether one process {@linkplain io.ordo.Consumer#ownPrefix owns} the {@link #interfacePrefix}
   * while the others stand by, so that idle interfaces cost nothing. By default the processes share
   * the interfaces, and each subscribes to all of them.
   */
  boolean ownPrefix() default false;

  /** The name of the destination, on each of the interfaces. */
  String destination() default "default";

  /**
   * The system that gets the messages. Consumers that give the same name share one circuit breaker.
   * By default this method has its own.
   */
  String receiver() default "";

  /**
   * Whether the method is also called for skip markers, which are otherwise acknowledged without a
   * call. A marker has no contents, so the method must then take only the {@code Delivery}.
   */
  boolean skipMarkers() default false;

  /**
   * The name of a {@link io.ordo.PositionStore} bean, for a receiver that stores its positions.
   * Without {@link #ownPrefix}, it may also be a {@link PositionLookup}.
   */
  String positions() default "";

  /** The number of interfaces handled at once. Defaults to {@code ordo.consumer.concurrency}. */
  String concurrency() default "";
}
