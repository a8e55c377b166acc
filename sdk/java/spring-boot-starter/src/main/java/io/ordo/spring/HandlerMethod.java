package io.ordo.spring;

import io.ordo.Contents;
import io.ordo.OrderItem;
import io.ordo.Outcome;
import io.ordo.PayloadTextException;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.UnaryOperator;
import org.springframework.aop.support.AopUtils;
import org.springframework.core.MethodParameter;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotatedMethod;
import org.springframework.scheduling.annotation.Async;
import org.springframework.util.ReflectionUtils;

/** An annotated method: checks its parameters once, and calls it through the bean's proxy. */
final class HandlerMethod {
  /**
   * A message cannot be passed to the method. That is a failed attempt, since only the application
   * may reject. The text never has any of the message's contents.
   */
  static final class UnfitMessageException extends Exception {
    UnfitMessageException(String reason) {
      super(reason, null, false, false);
    }
  }

  private interface Argument {
    Object of(Contents message) throws UnfitMessageException;
  }

  private static final ResolvableType HEADERS =
      ResolvableType.forClassWithGenerics(Map.class, String.class, String.class);
  private static final ResolvableType ITEMS =
      ResolvableType.forClassWithGenerics(List.class, OrderItem.class);
  private static final ResolvableType OPTIONAL_TEXT =
      ResolvableType.forClassWithGenerics(Optional.class, String.class);

  private final Object bean;
  private final Method invocable;
  private final ResolvableType returnType;
  private final boolean async;
  private final List<Argument> arguments = new ArrayList<>();
  private final TextCodec codec;

  private boolean readsPayload;
  private boolean readsHeaders;

  /**
   * Binds the parameters of {@code method}, which {@code beanType} declares or inherits.
   *
   * @param messageType {@code Assignment} or {@code Delivery}
   * @throws IllegalArgumentException if the method cannot be a handler
   */
  HandlerMethod(
      Object bean,
      Class<?> beanType,
      Method method,
      Class<? extends Contents> messageType,
      UnaryOperator<String> resolver) {
    this.bean = bean;
    OrdoText text = AnnotatedElementUtils.findMergedAnnotation(method, OrdoText.class);
    codec =
        text == null
            ? TextCodec.STANDARD
            : TextCodec.of(resolver.apply(text.charset()), text.hl7());
    invocable = invocable(bean, method);
    returnType = ResolvableType.forMethodReturnType(method, beanType);
    async =
        AnnotatedElementUtils.hasAnnotation(method, Async.class)
            || AnnotatedElementUtils.hasAnnotation(beanType, Async.class);
    for (MethodParameter parameter : new AnnotatedMethod(method).getMethodParameters()) {
      int index = parameter.getParameterIndex();
      ResolvableType type = ResolvableType.forMethodParameter(method, index, beanType);
      OrdoHeader header = parameter.getParameterAnnotation(OrdoHeader.class);
      String name = "parameter " + (index + 1);
      arguments.add(
          header == null ? argument(name, type, messageType) : header(name, type, header.value()));
    }
  }

  ResolvableType returnType() {
    return returnType;
  }

  /** Whether Spring's {@code @Async} makes a call return before the work is done. */
  boolean isAsync() {
    return async;
  }

  /** Whether a parameter needs the payload or headers, which a skip marker does not have. */
  boolean readsContents() {
    return readsPayload || readsHeaders;
  }

  /** Calls the method, and throws whatever it throws. */
  Object call(Contents message) throws Exception {
    Object[] values = new Object[arguments.size()];
    for (int i = 0; i < values.length; i++) {
      values[i] = arguments.get(i).of(message);
    }
    try {
      return invocable.invoke(bean, values);
    } catch (InvocationTargetException e) {
      ReflectionUtils.rethrowException(e.getCause());
      throw e;
    }
  }

  /** Returns the outcome for a {@code String} result. */
  Outcome complete(String result) {
    return codec.completer().apply(result);
  }

  private static Method invocable(Object bean, Method method) {
    int modifiers = method.getModifiers();
    if (Modifier.isStatic(modifiers)) {
      throw new IllegalArgumentException("the method must not be static");
    }
    // Such a method would run on the proxy itself, without its advice and with null fields.
    if (AopUtils.isCglibProxy(bean)
        && (Modifier.isFinal(modifiers) || Modifier.isPrivate(modifiers))) {
      throw new IllegalArgumentException(
          "the bean has a proxy, so the method must be neither final nor private");
    }
    Method invocable = AopUtils.selectInvocableMethod(method, bean.getClass());
    ReflectionUtils.makeAccessible(invocable);
    return invocable;
  }

  private Argument argument(String name, ResolvableType type, Class<?> messageType) {
    Class<?> raw = type.toClass();
    if (raw == messageType || raw == Contents.class) {
      return message -> message;
    }
    if (raw == Map.class && HEADERS.isAssignableFrom(type)) {
      readsHeaders = true;
      return Contents::headers;
    }
    Argument payload;
    if (raw == byte[].class) {
      payload = Contents::payload;
    } else if (raw == String.class) {
      payload = this::decode;
    } else if (raw == List.class && ITEMS.isAssignableFrom(type)) {
      payload = HandlerMethod::items;
    } else {
      throw new IllegalArgumentException(
          "%s is a %s; it must be %s, String, byte[], List<OrderItem>, Map<String, String> or an @OrdoHeader"
              .formatted(name, type, messageType.getSimpleName()));
    }
    if (readsPayload) {
      throw new IllegalArgumentException(
          name + " is a second payload; remove it, or annotate it with @OrdoHeader");
    }
    readsPayload = true;
    return payload;
  }

  private Argument header(String name, ResolvableType type, String header) {
    readsHeaders = true;
    if (header.isEmpty()) {
      throw new IllegalArgumentException(name + " has an @OrdoHeader with an empty name");
    }
    if (type.toClass() == String.class) {
      return message ->
          message
              .header(header)
              .orElseThrow(() -> new UnfitMessageException("the header " + header + " is missing"));
    }
    if (OPTIONAL_TEXT.isAssignableFrom(type)) {
      return message -> message.header(header);
    }
    throw new IllegalArgumentException(
        name + " is a " + type + "; an @OrdoHeader must be String or Optional<String>");
  }

  private String decode(Contents message) throws UnfitMessageException {
    try {
      return codec.decoder().apply(message.payload());
    } catch (PayloadTextException e) {
      throw new UnfitMessageException(e.getMessage() + " (see @OrdoText)");
    }
  }

  private static List<OrderItem> items(Contents message) throws UnfitMessageException {
    try {
      return OrderItem.parse(message.payload());
    } catch (IllegalArgumentException e) {
      throw new UnfitMessageException("the payload is not an order built from parts");
    }
  }
}
