package io.ordo;

import java.util.List;
import java.util.Map;

/**
 * Reads the positions of a receiver that stores one with every message that it acknowledges. The
 * cluster compares them with its own, and holds a destination whose receiver has lost messages.
 * Subscriptions with equal stores are read together.
 */
@FunctionalInterface
public interface PositionStore {
  /**
   * Returns the last delivery stored for each of up to 500 interfaces, by name, and leaves out
   * those that have none. It must see every commit that has ended before the call. It may block,
   * and several threads may call it at once. After an exception it is called again.
   */
  Map<String, Position> read(String destination, List<String> interfaceNames) throws Exception;
}
