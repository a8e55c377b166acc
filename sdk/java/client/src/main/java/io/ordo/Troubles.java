package io.ordo;

import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;

/** What keeps parts of a connected consumer from receiving, for its health. It is thread-safe. */
final class Troubles {
  private final Map<Object, String> byPart = new ConcurrentHashMap<>();
  private final Log log = new Log();

  void report(Object part, String text) {
    if (!text.equals(byPart.put(part, text))) {
      log.warn(text);
    }
  }

  void end(Object part) {
    byPart.remove(part);
  }

  Optional<Health> health() {
    return byPart.values().stream()
        .findAny()
        .map(RefusedException::new)
        .map(cause -> new Health(Health.State.CONNECTING, Optional.of(cause)));
  }
}
