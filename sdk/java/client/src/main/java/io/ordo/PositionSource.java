package io.ordo;

import java.util.Optional;

/** Reads the position that a receiver has stored. */
@FunctionalInterface
public interface PositionSource {
  /**
   * Returns the last delivery stored, if any. It may block. After an exception it is called again
   * in 2 s.
   */
  Optional<Position> read() throws Exception;
}
