package io.ordo.spring;

import io.ordo.Position;
import java.util.Optional;

/** Reads the positions that a receiver has stored. See {@link OrdoConsumer#positions}. */
@FunctionalInterface
public interface PositionLookup {
  /**
   * Returns the position of the last delivery that the receiver has processed, if any. It is called
   * before each subscription; if it throws, the subscription waits and it is called again.
   */
  Optional<Position> read(String interfaceName, String destination) throws Exception;
}
