package io.ordo.bridge;

import io.ordo.bridge.Config.Receive;
import io.ordo.bridge.Config.Route;
import io.ordo.bridge.Config.Send;
import io.ordo.bridge.Config.Stage;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;

/** Refuses routes that can bring a message back to a queue from which it was received. */
final class Loops {
  /** The keys of the queues that get what a route has received, or was given by Ordo. */
  private static final List<String> RECEIVE_OUTPUTS = List.of("error_queue", "forward_queue");

  private static final List<String> OTHER_OUTPUTS = List.of("queue", "state_queue");

  private record Step(Route to, String text) {}

  private final Config config;
  private final UnaryOperator<String> brokerName;
  private final Set<Route> visited = new HashSet<>();
  private final List<Route> path = new ArrayList<>();
  private final List<String> texts = new ArrayList<>();

  private Loops(Config config, UnaryOperator<String> brokerName) {
    this.config = config;
    this.brokerName = brokerName;
  }

  /** Two configured queues are the same if {@code brokerName} gives them the same name. */
  static void check(Config config, UnaryOperator<String> brokerName) {
    config.routes().forEach(new Loops(config, brokerName)::visit);
  }

  private void visit(Route route) {
    int start = path.indexOf(route);
    if (start >= 0) {
      throw new ConfigException(
          "messages can go round in a loop: %s; use another queue, or interfaces that do not overlap"
              .formatted(String.join(", and ", texts.subList(start, texts.size()))));
    }
    if (!visited.add(route)) {
      return;
    }
    path.add(route);
    for (Step step : steps(route)) {
      texts.add(step.text());
      visit(step.to());
      texts.remove(texts.size() - 1);
    }
    path.remove(path.size() - 1);
  }

  /** The routes that can get a message from this one. */
  private List<Step> steps(Route route) {
    List<Step> steps = new ArrayList<>();
    Map<String, String> queues = RouteConflicts.queues(route);
    for (Route next : config.routes()) {
      if (next instanceof Receive receive) {
        for (String key : route instanceof Receive ? RECEIVE_OUTPUTS : OTHER_OUTPUTS) {
          String queue = queues.get(key);
          if (queue != null && brokerName.apply(queue).equals(brokerName.apply(receive.queue()))) {
            String text =
                "the %s \"%s\" of route %s is the queue of route %s"
                    .formatted(key, queue, route.name(), next.name());
            steps.add(new Step(next, text));
          }
        }
      } else if (route instanceof Receive receive) {
        fed(receive)
            .filter(names -> overlap(names, served(next)))
            .map(names ->
                "route %s feeds \"%s\", which route %s serves"
                    .formatted(route.name(), names, next.name()))
            .forEach(text -> steps.add(new Step(next, text)));
      }
    }
    return steps;
  }

  /** Interfaces, each as a name or as a prefix and {@code *}. */
  private static Stream<String> fed(Receive route) {
    return Stream.of(
            Stream.ofNullable(route.interfaceName()),
            Stream.ofNullable(route.interfaceProperty()).map(any -> route.interfacePrefix() + "*"),
            Stream.ofNullable(route.shadowPrefix()).map(prefix -> prefix + "*"))
        .flatMap(names -> names);
  }

  private static String served(Route route) {
    return route instanceof Send send ? send.interfaces() : ((Stage) route).interfacePrefix() + "*";
  }

  private static boolean overlap(String first, String second) {
    return first.equals(second) || covers(first, second) || covers(second, first);
  }

  private static boolean covers(String pattern, String other) {
    return pattern.endsWith("*") && other.startsWith(pattern.substring(0, pattern.length() - 1));
  }
}
