package io.ordo.junit;

import java.lang.reflect.InvocationTargetException;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;

/**
 * Creates interfaces on a server that others may use too, and deletes only those.
 *
 * <p>It calls the {@code ordo-client} on the class path by reflection. The client's own tests
 * depend on this module, so a dependency would be a cycle.
 */
final class RunningServer {
  final String address;
  private final Object client;
  private final Object admin;

  /** Ids by name, because someone else may create a name again. */
  private final Map<String, Object> created = new HashMap<>();

  RunningServer(String address) {
    this.address = address;
    client = call(type("io.ordo.OrdoClient"), "connect", (Object) address.split(" *, *"));
    admin = call(client, "admin");
    try {
      call(admin, "clusterStatus");
    } catch (RuntimeException e) {
      call(client, "close");
      throw new IllegalStateException(
          "the server at " + address + " (ORDO_TEST_SERVER) cannot be used: " + e.getMessage(), e);
    }
  }

  synchronized void createInterface(String name, String[] stages) {
    Object builder = call(type("io.ordo.admin.InterfaceConfig"), "builder");
    Object config = call(call(builder, "stages", (Object) stages), "build");
    created.put(name, call(call(admin, "createInterface", name, config), "id"));
  }

  synchronized void close() {
    try {
      created.forEach((name, id) -> {
        Optional<?> found = (Optional<?>) call(admin, "findInterface", name);
        if (found.isPresent() && call(found.get(), "id").equals(id)) {
          call(admin, "deleteInterface", name, true);
        }
      });
    } finally {
      created.clear();
      call(client, "close");
    }
  }

  private static Class<?> type(String name) {
    try {
      return Class.forName(name);
    } catch (ClassNotFoundException e) {
      throw new IllegalStateException("a running server needs ordo-client on the class path", e);
    }
  }

  /** Calls a method of an object, or a static one of a class. */
  private static Object call(Object target, String method, Object... arguments) {
    Class<?>[] types = new Class<?>[arguments.length];
    for (int i = 0; i < types.length; i++) {
      types[i] = arguments[i] instanceof Boolean ? boolean.class : arguments[i].getClass();
    }
    Class<?> type = target instanceof Class<?> given ? given : target.getClass();
    try {
      return type.getMethod(method, types).invoke(target, arguments);
    } catch (InvocationTargetException e) {
      throw new IllegalStateException(e.getCause().getMessage(), e.getCause());
    } catch (ReflectiveOperationException e) {
      throw new IllegalStateException("ordo-client must have the version of ordo-junit", e);
    }
  }
}
