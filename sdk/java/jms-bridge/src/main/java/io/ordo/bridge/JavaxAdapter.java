package io.ordo.bridge;

import jakarta.jms.InvalidClientIDException;
import jakarta.jms.JMSException;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.Enumeration;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Presents a javax.jms provider as jakarta.jms, so that the rest of the bridge is written once.
 *
 * <p>The two APIs differ only in their package, so each object gets a proxy that calls the method
 * of the same name. The javax.jms classes come from the provider's jars, and may be those of JMS
 * 1.1: the bridge calls nothing newer.
 */
final class JavaxAdapter {
  private static final String JAKARTA = "jakarta.jms.";
  private static final String JAVAX = "javax.jms.";

  private final ClassLoader loader;
  private final Map<Method, Method> methods = new ConcurrentHashMap<>();
  private final Map<Class<?>, Class<?>[]> counterparts = new ConcurrentHashMap<>();

  /** The loader must see both APIs. */
  JavaxAdapter(ClassLoader loader) {
    this.loader = loader;
  }

  /** Returns the object as a jakarta.jms type, or null if it has that type in neither API. */
  <T> T adapt(Object object, Class<T> type) {
    Object adapted = type.isInstance(object) ? object : convert(object);
    return type.isInstance(adapted) ? type.cast(adapted) : null;
  }

  /** Returns the object behind one of these proxies, and any other as it is. */
  static Object unwrap(Object value) {
    return Proxy.isProxyClass(value.getClass())
            && Proxy.getInvocationHandler(value) instanceof Forwarder forwarder
        ? forwarder.target
        : value;
  }

  /** Takes an argument or a result from one API to the other. */
  @SuppressWarnings("ReferenceEquality") // unwrap returns its argument if that is no proxy.
  private Object convert(Object value) {
    if (value == null || value instanceof String || value instanceof Number) {
      return value;
    }
    Object unwrapped = unwrap(value);
    if (unwrapped != value) {
      return unwrapped;
    }
    if (value instanceof Exception exception) {
      return convertException(exception);
    }
    Class<?>[] types = counterparts.computeIfAbsent(value.getClass(), this::counterpartsOf);
    return types.length == 0 ? value : Proxy.newProxyInstance(loader, types, new Forwarder(value));
  }

  @SuppressWarnings("JdkObsolete") // JMS prescribes the type.
  private Enumeration<Object> convertEach(Enumeration<?> items) {
    return new Enumeration<>() {
      @Override
      public boolean hasMoreElements() {
        return items.hasMoreElements();
      }

      @Override
      public Object nextElement() {
        return convert(items.nextElement());
      }
    };
  }

  private static Exception convertException(Exception exception) {
    if (exception instanceof RuntimeException) {
      return exception;
    }
    JMSException converted =
        exception.getClass().getName().equals(JAVAX + "InvalidClientIDException")
            ? new InvalidClientIDException(exception.getMessage())
            : new JMSException(exception.getMessage());
    converted.initCause(exception);
    return converted;
  }

  private Class<?>[] counterpartsOf(Class<?> type) {
    Set<Class<?>> found = new LinkedHashSet<>();
    collect(type, found);
    return found.toArray(Class<?>[]::new);
  }

  private void collect(Class<?> type, Set<Class<?>> found) {
    if (type == null) {
      return;
    }
    Class<?> counterpart = type.isInterface() ? counterpart(type) : type;
    if (counterpart != type) {
      found.add(counterpart);
    }
    for (Class<?> inherited : type.getInterfaces()) {
      collect(inherited, found);
    }
    collect(type.getSuperclass(), found);
  }

  /** The type of the same name in the other API; any other type is its own counterpart. */
  private Class<?> counterpart(Class<?> type) {
    String name = type.getName();
    String other =
        name.startsWith(JAVAX) ? name.replace(JAVAX, JAKARTA) : name.replace(JAKARTA, JAVAX);
    try {
      return other.equals(name) ? type : Class.forName(other, false, loader);
    } catch (ClassNotFoundException e) {
      return type;
    }
  }

  private Method counterpart(Method method) {
    Class<?>[] parameters = method.getParameterTypes();
    for (int i = 0; i < parameters.length; i++) {
      parameters[i] = counterpart(parameters[i]);
    }
    try {
      return counterpart(method.getDeclaringClass()).getMethod(method.getName(), parameters);
    } catch (NoSuchMethodException e) {
      throw new UnsupportedOperationException("the provider's JMS API lacks " + method, e);
    }
  }

  private final class Forwarder implements InvocationHandler {
    private final Object target;

    Forwarder(Object target) {
      this.target = target;
    }

    @Override
    public Object invoke(Object proxy, Method method, Object[] arguments) throws Throwable {
      for (int i = 0; arguments != null && i < arguments.length; i++) {
        arguments[i] = convert(arguments[i]);
      }
      try {
        Method other = methods.computeIfAbsent(method, JavaxAdapter.this::counterpart);
        Object result = other.invoke(target, arguments);
        // The declared type decides, because a browser may be its own enumeration.
        return method.getReturnType() == Enumeration.class
            ? convertEach((Enumeration<?>) result)
            : convert(result);
      } catch (InvocationTargetException e) {
        throw e.getCause() instanceof Exception cause ? convertException(cause) : e.getCause();
      }
    }
  }
}
