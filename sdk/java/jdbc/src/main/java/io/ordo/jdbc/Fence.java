package io.ordo.jdbc;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Proxy;
import java.sql.CallableStatement;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.SQLNonTransientConnectionException;
import java.sql.Statement;
import java.time.Duration;
import java.util.Arrays;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReadWriteLock;
import java.util.concurrent.locks.ReentrantReadWriteLock;
import java.util.stream.Stream;

/**
 * Wraps a connection with its statements, result sets and metadata, and refuses their calls once it
 * is shut. {@link Connection#abort} is not enough, because a pool may keep the connection working.
 */
final class Fence {
  private static final Set<Class<?>> WRAPPED =
      Set.of(
          Statement.class,
          PreparedStatement.class,
          CallableStatement.class,
          ResultSet.class,
          DatabaseMetaData.class);

  /** Each call in progress holds the read lock. */
  private final ReadWriteLock calls = new ReentrantReadWriteLock();

  private volatile boolean shut;

  Connection around(Connection connection) {
    return (Connection)
        Proxy.newProxyInstance(
            Fence.class.getClassLoader(),
            new Class<?>[] {Connection.class},
            new Guard(connection, null, null));
  }

  void shut() {
    shut = true;
  }

  boolean isShut() {
    return shut;
  }

  /** Waits until the calls that began before the fence was shut have ended, or the limit passes. */
  void awaitCalls(Duration limit) {
    try {
      if (calls.writeLock().tryLock(limit.toMillis(), TimeUnit.MILLISECONDS)) {
        calls.writeLock().unlock();
      }
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  /** Returns a wrapper's interfaces, including the driver's, to which a handler may cast. */
  private static Class<?>[] interfaces(Class<?> declared, Object target) {
    Stream<Class<?>> implemented =
        Stream.<Class<?>>iterate(target.getClass(), Objects::nonNull, Class::getSuperclass)
            .flatMap(type -> Arrays.stream(type.getInterfaces()))
            .filter(type -> Modifier.isPublic(type.getModifiers()) && !type.isSealed());
    return Stream.concat(Stream.of(declared), implemented).distinct().toArray(Class<?>[]::new);
  }

  /** Guards one JDBC object. The parent guards the object that returned this one. */
  private final class Guard implements InvocationHandler {
    private final Object target;
    private final Guard parent;
    private final Object parentProxy;

    Guard(Object target, Guard parent, Object parentProxy) {
      this.target = target;
      this.parent = parent;
      this.parentProxy = parentProxy;
    }

    @Override
    @SuppressWarnings("ReferenceEquality") // A proxy equals only itself.
    public Object invoke(Object proxy, Method method, Object[] arguments) throws Throwable {
      if (method.getName().equals("equals")) {
        return proxy == arguments[0];
      }
      calls.readLock().lock();
      try {
        // A method without exceptions, such as toString, does not use the database.
        return shut && method.getExceptionTypes().length > 0
            ? refuse(method)
            : wrap(proxy, method.getReturnType(), method.invoke(target, arguments));
      } catch (InvocationTargetException e) {
        throw e.getCause();
      } finally {
        calls.readLock().unlock();
      }
    }

    @SuppressWarnings("ReferenceEquality") // Only the very object has the parent's proxy.
    private Object wrap(Object proxy, Class<?> type, Object result) {
      if (result == null) {
        return null;
      }
      if (type == Connection.class) {
        return parent == null ? proxy : parent.wrap(parentProxy, type, result);
      }
      if (!WRAPPED.contains(type)) {
        return result;
      }
      if (parent != null && result == parent.target) {
        return parentProxy;
      }
      return Proxy.newProxyInstance(
          result.getClass().getClassLoader(),
          interfaces(type, result),
          new Guard(result, this, proxy));
    }

    /** Answers as a closed object does. */
    private Object refuse(Method method) throws SQLException {
      return switch (method.getName()) {
        case "close" -> null;
        case "isClosed" -> true;
        case "isValid" -> false;
        default ->
            throw new SQLNonTransientConnectionException("the transaction was aborted", "08003");
      };
    }
  }
}
