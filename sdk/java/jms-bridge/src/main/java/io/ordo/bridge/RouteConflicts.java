package io.ordo.bridge;

import io.ordo.bridge.Config.Receive;
import io.ordo.bridge.Config.Route;
import io.ordo.bridge.Config.Send;
import io.ordo.bridge.Config.Stage;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/** Refuses routes that would block each other or take each other's messages. */
final class RouteConflicts {
  private final Config config;
  private final Map<String, Route> owners = new HashMap<>();
  private final List<Send> sends = new ArrayList<>();

  private RouteConflicts(Config config) {
    this.config = config;
  }

  static void check(Config config) {
    if (config.routes().isEmpty()) {
      throw new ConfigException("there is no route; add a [[receive]], [[send]] or [[stage]]");
    }
    RouteConflicts conflicts = new RouteConflicts(config);
    config.routes().forEach(conflicts::add);
    conflicts.sends.forEach(conflicts::checkStateQueue);
    for (Route route : config.routes()) {
      conflicts.checkOwnQueue(route, "forward_queue");
      conflicts.checkOwnQueue(route, "fence_queue");
    }
  }

  /** The queues that a route names, by their keys. */
  static Map<String, String> queues(Route route) {
    Map<String, String> queues = new LinkedHashMap<>();
    if (route instanceof Receive receive) {
      queues.put("queue", receive.queue());
      queues.put("error_queue", receive.errorQueue());
      queues.put("forward_queue", receive.forwardQueue());
    } else if (route instanceof Send send) {
      queues.put("queue", send.queue());
      queues.put("state_queue", send.stateQueue());
    } else if (route instanceof Stage stage) {
      queues.put("queue", stage.queue());
      queues.put("reply_queue", stage.replyQueue());
    }
    queues.put("fence_queue", route.lock() == null ? null : route.lock().fenceQueue());
    queues.values().removeIf(Objects::isNull);
    return queues;
  }

  private void add(Route route) {
    claim(route, "have the name \"" + route.name() + "\"");
    if (route.lock() != null) {
      claim(route, "have the lock \"" + route.lock().interfaceName() + "\"");
      claim(route, "have the client_id \"" + route.lock().clientId() + "\"");
    }
    if (route instanceof Receive receive) {
      claim(route, consumes(receive.queue()));
      differ(route, receive.queue(), "error_queue", receive.errorQueue());
      notALock(route, receive.interfaceName());
      checkShadows(receive);
    } else if (route instanceof Send send) {
      differ(route, send.queue(), "state_queue", send.stateQueue());
      notALock(route, send.interfaces());
      checkOverlap(send);
    } else if (route instanceof Stage stage && stage.replyQueue() != null) {
      claim(route, consumes(stage.replyQueue()));
      differ(route, stage.queue(), "reply_queue", stage.replyQueue());
    }
  }

  private void checkOverlap(Send send) {
    for (Send other : sends) {
      if (other.destination().equals(send.destination())
          && (other.covers(send.stem()) || send.covers(other.stem()))) {
        throw both(other, send, "deliver the destination \"" + send.destination() + "\"");
      }
    }
    sends.add(send);
  }

  /** Send routes may share a state queue with each other, since they select their own messages. */
  private void checkStateQueue(Send send) {
    Route other = owners.get(consumes(send.stateQueue()));
    if (other != null) {
      throw both(other, send, consumes(send.stateQueue()));
    }
  }

  /** The queue must have no other use, except that several routes may forward to one queue. */
  private void checkOwnQueue(Route route, String key) {
    String queue = queues(route).get(key);
    for (Route other : config.routes()) {
      queues(other)
          .forEach((otherKey, otherQueue) -> {
            boolean allowed =
                key.equals(otherKey) && (other.equals(route) || key.equals("forward_queue"));
            if (otherQueue.equals(queue) && !allowed) {
              throw new ConfigException(
                  "route %s: %s is \"%s\", which is also the %s of route %s; use another queue"
                      .formatted(route.name(), key, queue, otherKey, other.name()));
            }
          });
    }
  }

  /** A shadow interface that only a property's value could name is refused with each message. */
  private void checkShadows(Receive route) {
    notAShadow(route, "interface", route.interfaceName());
    notAShadow(route, "interface_prefix", route.interfacePrefix());
    String prefix = route.shadowPrefix();
    if (prefix == null) {
      return;
    }
    for (Route other : config.routes()) {
      if (prefix.startsWith(Config.LOCK_PREFIX)
          || (other.lock() != null && other.lock().interfaceName().startsWith(prefix))) {
        throw new ConfigException(
            "route %s: shadow_prefix is \"%s\", which overlaps the names of locks"
                .formatted(route.name(), prefix));
      }
    }
  }

  private void notAShadow(Route route, String key, String name) {
    if (name != null && config.isShadow(name)) {
      throw new ConfigException(
          "route %s: %s is \"%s\", which starts with a shadow_prefix and is reserved for copies"
              .formatted(route.name(), key, name));
    }
  }

  private void claim(Route route, String claim) {
    Route other = owners.put(claim, route);
    if (other != null) {
      throw both(other, route, claim);
    }
  }

  private void notALock(Route route, String interfaceName) {
    if (interfaceName != null && config.isLock(interfaceName)) {
      throw new ConfigException(
          "route %s: interface is \"%s\", which is reserved for a lock"
              .formatted(route.name(), interfaceName));
    }
  }

  private static void differ(Route route, String queue, String key, String value) {
    if (queue.equals(value)) {
      throw new ConfigException(
          "route %s: queue and %s are both \"%s\"".formatted(route.name(), key, value));
    }
  }

  private static String consumes(String queue) {
    return "consume the queue \"" + queue + "\"";
  }

  private static ConfigException both(Route first, Route second, String claim) {
    return new ConfigException(
        "the routes " + first.name() + " and " + second.name() + " both " + claim);
  }
}
