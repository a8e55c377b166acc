package io.ordo.bridge.tests.support;

import java.io.IOException;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.Hashtable;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import javax.naming.Context;
import javax.naming.NamingException;
import javax.naming.spi.InitialContextFactory;

/**
 * Runs inside a bridge, between it and the real provider. It records JMS calls, and holds or fails
 * one on request, so that a fault hits a chosen point of a transaction. {@link Spy} is the test's
 * side. It uses reflection because it serves both javax.jms and jakarta.jms.
 */
public final class SpyContextFactory implements InitialContextFactory {
  private static final Set<String> WRAPPED =
      Set.of("Connection", "ConnectionMetaData", "Session", "MessageConsumer");
  private static final long PID = ProcessHandle.current().pid();

  @Override
  public Context getInitialContext(Hashtable<?, ?> environment) throws NamingException {
    try {
      Context real =
          Class.forName((String) environment.get("spy.factory"))
              .asSubclass(InitialContextFactory.class)
              .getConstructor()
              .newInstance()
              .getInitialContext(environment);
      return (Context) wrap(Context.class, real, new Connection());
    } catch (ReflectiveOperationException e) {
      throw new LinkageError("the provider is missing", e);
    }
  }

  private static Object wrap(Class<?> type, Object real, Connection connection) {
    return Proxy.newProxyInstance(
        type.getClassLoader(), new Class<?>[] {type}, new Handler(type, real, connection));
  }

  /** What the objects of one connection share. */
  private static final class Connection {
    volatile String clientId = "none";
    volatile boolean hasConsumer;
  }

  private record Handler(Class<?> type, Object real, Connection connection)
      implements InvocationHandler {
    @Override
    public Object invoke(Object proxy, Method method, Object[] args) throws Throwable {
      String call = type.getSimpleName() + "." + method.getName();
      switch (call) {
        case "Session.commit" -> reach("BEFORE_COMMIT", method);
        case "Session.rollback", "Session.recover" -> record("rollback");
        case "Connection.setClientID" -> connection.clientId = (String) args[0];
        case "Connection.close", "MessageConsumer.close" -> closeConsumer();
        default -> {}
      }
      if (call.equals("Session.commit")
          && Files.deleteIfExists(Path.of(connection.clientId + ".lose"))) {
        return type.getMethod("rollback").invoke(real);
      }
      if (call.equals("ConnectionMetaData.getJMSProviderName")
          && Files.exists(Path.of("unknown-provider"))) {
        return "Unknown";
      }
      if (call.equals("Connection.setClientID") && Files.exists(Path.of("ignores-client-ids"))) {
        return null;
      }
      Object result;
      try {
        result = method.invoke(real, args);
      } catch (InvocationTargetException e) {
        throw e.getCause();
      }
      switch (call) {
        case "Session.commit" -> {
          record("commit");
          reach("AFTER_COMMIT", method);
        }
        case "Session.createConsumer" -> {
          connection.hasConsumer = true;
          record("open");
        }
        case "MessageConsumer.receive", "MessageConsumer.receiveNoWait" -> {
          if (result != null) {
            record("receive");
            reach("AFTER_RECEIVE", method);
          }
        }
        default -> {}
      }
      return wrapResult(method.getReturnType(), result);
    }

    private Object wrapResult(Class<?> declared, Object result) {
      if (result == null) {
        return null;
      }
      if (WRAPPED.contains(declared.getSimpleName())) {
        boolean isNew = declared.getSimpleName().equals("Connection");
        return wrap(declared, result, isNew ? new Connection() : connection);
      }
      return type == Context.class ? wrapFactory(result) : result;
    }

    private Object wrapFactory(Object result) {
      for (String api : new String[] {"jakarta.jms", "javax.jms"}) {
        try {
          Class<?> factory = Class.forName(api + ".ConnectionFactory");
          if (factory.isInstance(result)) {
            return wrap(factory, result, connection);
          }
        } catch (ClassNotFoundException absent) {
          // A provider has only one of the two.
        }
      }
      return result;
    }

    private void closeConsumer() throws IOException {
      if (connection.hasConsumer) {
        connection.hasConsumer = false;
        record("close");
      }
    }

    private void record(String event) throws IOException {
      Files.writeString(
          Path.of(connection.clientId + ".events"),
          event + " " + PID + "\n",
          StandardOpenOption.CREATE,
          StandardOpenOption.APPEND);
    }

    /** Carries out the fault that is armed for this point, if any. */
    private void reach(String point, Method method) throws Exception {
      Path armed = Path.of(connection.clientId + "." + point);
      Path reached = Path.of(armed + ".reached");
      String action;
      try {
        action = Files.readString(armed);
        Files.delete(armed);
      } catch (NoSuchFileException notArmed) {
        return;
      }
      Files.move(Files.writeString(Path.of(armed + ".draft"), Long.toString(PID)), reached);
      if (action.equals("fail")) {
        throw (Exception)
            method.getExceptionTypes()[0].getConstructor(String.class).newInstance("injected");
      }
      while (Files.exists(reached)) {
        // Unlike a sleep, this ignores interrupts, as a call that is stuck in a provider would.
        new CompletableFuture<String>().completeOnTimeout("", 20, TimeUnit.MILLISECONDS).join();
      }
    }
  }
}
