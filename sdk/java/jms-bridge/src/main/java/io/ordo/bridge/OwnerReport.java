package io.ordo.bridge;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.ordo.Message;
import io.ordo.OrdoClient;
import io.ordo.OrdoException;
import io.ordo.admin.Ownerships;
import io.ordo.bridge.Config.Receive;
import java.net.URLDecoder;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Semaphore;

/** Answers {@code GET /owner}: whether the last forward of some interfaces is committed. */
final class OwnerReport {
  /** For Ordo's answer, and again for the open transactions. */
  private static final Duration PATIENCE = Duration.ofSeconds(3);

  private static final String ORDO = "ordo";
  private static final String UNKNOWN = "unknown: ";

  record Answer(int status, String text) {}

  private final OrdoClient client;
  private final List<PendingForwards> routes;

  /** Leaves threads of the server for health checks. */
  private final Semaphore running = new Semaphore(2);

  OwnerReport(OrdoClient client, List<PendingForwards> routes) {
    this.client = client;
    this.routes = routes;
  }

  /** The query is still encoded, and null if there is none. */
  Answer answer(String query) throws InterruptedException {
    Set<String> names = new LinkedHashSet<>();
    List<PendingForwards> selected;
    try {
      selected = parse(query, names);
    } catch (IllegalArgumentException e) {
      return new Answer(400, e.getMessage() + "\n");
    }
    if (!running.tryAcquire()) {
      return report(names, unknown(names, "two other requests are running"));
    }
    try {
      return report(names, states(names, selected));
    } catch (OrdoException e) {
      return report(names, unknown(names, e.getMessage().replaceAll("\\p{Cntrl}+", " ")));
    } finally {
      running.release();
    }
  }

  /** Adds the interfaces to {@code names}, and returns the routes to ask. */
  private List<PendingForwards> parse(String query, Set<String> names) {
    Set<String> routeNames = new HashSet<>();
    List<String> known = routes.stream().map(each -> each.route().name()).toList();
    for (String parameter :
        query == null || query.isEmpty() ? new String[0] : query.split("&", -1)) {
      String[] sides = parameter.split("=", 2);
      String value = sides.length == 2 ? URLDecoder.decode(sides[1], UTF_8) : "";
      String shown = "\"" + parameter.substring(0, Math.min(parameter.length(), 300)) + "\"";
      switch (sides[0]) {
        case "interface" -> {
          require(
              ConfigReader.ORDO_NAME.matcher(value).matches(),
              shown + " must give a name of " + ConfigReader.ORDO_NAME_RULE);
          names.add(value);
        }
        case "route" -> {
          require(known.contains(value), shown + " must name a route with forward_queue: " + known);
          routeNames.add(value);
        }
        default -> require(false, shown + " is unknown; expected interface=NAME or route=NAME");
      }
    }
    require(
        !names.isEmpty() && names.size() <= Owners.INTERFACES_MAX,
        "interface is given %d times; allowed: 1 to %d"
            .formatted(names.size(), Owners.INTERFACES_MAX));
    return routes.stream()
        .filter(each -> routeNames.isEmpty() || routeNames.contains(each.route().name()))
        .toList();
  }

  private static void require(boolean condition, String problem) {
    if (!condition) {
      throw new IllegalArgumentException(problem);
    }
  }

  private Map<String, String> states(Set<String> names, List<PendingForwards> selected)
      throws InterruptedException {
    Map<String, String> states = new HashMap<>();
    Map<String, List<Message>> covered = new HashMap<>();
    for (String name : names) {
      if (selected.stream().anyMatch(each -> covers(each.route(), name))) {
        covered.put(name, List.of());
      } else {
        states.put(name, "not received by a route with forward_queue");
      }
    }
    if (covered.isEmpty()) {
      return states;
    }
    // Ordo is asked first: see PendingForwards.
    Ownerships owners = Owners.read(client.admin().timeout(PATIENCE), covered);
    for (String name : covered.keySet()) {
      states.put(name, Owners.isOrdos(owners, name) ? ORDO : "old system");
    }
    long deadline = System.nanoTime() + PATIENCE.toNanos();
    for (PendingForwards route : selected) {
      Set<String> own = new HashSet<>(covered.keySet());
      own.removeIf(name -> !covers(route.route(), name));
      Set<String> switched = new HashSet<>(own);
      switched.removeIf(name -> !states.get(name).equals(ORDO));
      Optional<Set<String>> pending = route.await(switched, deadline);
      if (pending.isEmpty()) {
        states.putAll(unknown(own, "the route " + route.route().name() + " is not active here"));
      } else {
        pending.get().forEach(name -> states.put(name, "switching: a forward is not committed"));
      }
    }
    return states;
  }

  private static boolean covers(Receive route, String name) {
    return name.equals(route.interfaceName())
        || (route.interfaceProperty() != null && name.startsWith(route.interfacePrefix()));
  }

  private static Map<String, String> unknown(Set<String> names, String why) {
    Map<String, String> states = new HashMap<>();
    names.forEach(name -> states.put(name, UNKNOWN + why));
    return states;
  }

  private static Answer report(Set<String> names, Map<String, String> states) {
    StringBuilder text = new StringBuilder();
    int status = 200;
    for (String name : names) {
      String state = states.get(name);
      text.append(name).append(": ").append(state).append('\n');
      if (!state.equals(ORDO)) {
        status = Math.max(status, state.startsWith(UNKNOWN) ? 503 : 409);
      }
    }
    return new Answer(status, text.toString());
  }
}
