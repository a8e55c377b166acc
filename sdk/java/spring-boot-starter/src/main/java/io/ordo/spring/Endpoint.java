package io.ordo.spring;

import io.ordo.Health;
import java.util.Optional;

/** The worker or consumer of annotated methods. Only {@link #health} is thread-safe. */
interface Endpoint {
  /** The health of an endpoint that is not started, which is not a fault. */
  Health STOPPED = new Health(Health.State.IDLE, Optional.empty());

  /** Returns {@code bean.method}, or the name of a shared worker. */
  String name();

  void start();

  /** Starts again whatever has failed since the last call. */
  void restartFailed();

  /** Waits for running handlers, up to the configured limit. Does nothing if not started. */
  void stop();

  Health health();
}
