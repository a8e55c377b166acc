package io.ordo.spring;

import io.ordo.Admin;
import io.ordo.OrdoException;
import io.ordo.Producer;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.function.Supplier;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;

/**
 * Reports the state of each worker, consumer and producer bean. If all are idle, none of them knows
 * whether the cluster is there, so it asks for the cluster's status, which every role may do.
 */
final class OrdoHealthIndicator implements HealthIndicator {
  private static final Duration STATUS_TIMEOUT = Duration.ofSeconds(2);

  private final Admin admin;
  private final OrdoHandlers handlers;
  private final Supplier<Map<String, Producer>> producers;

  OrdoHealthIndicator(
      Admin admin, OrdoHandlers handlers, Supplier<Map<String, Producer>> producers) {
    this.admin = admin.timeout(STATUS_TIMEOUT);
    this.handlers = handlers;
    this.producers = producers;
  }

  @Override
  public Health health() {
    Map<String, io.ordo.Health> parts = new LinkedHashMap<>(handlers.health());
    producers.get().forEach((name, producer) -> parts.put(name, producer.health()));
    boolean healthy = parts.values().stream().allMatch(io.ordo.Health::isHealthy);
    Health.Builder health = healthy ? Health.up() : Health.down();
    parts.forEach(
        (name, part) ->
            health.withDetail(
                name, part.state() + part.cause().map(e -> ": " + e.getMessage()).orElse("")));
    if (parts.values().stream().allMatch(part -> part.state() == io.ordo.Health.State.IDLE)) {
      checkCluster(health);
    }
    return health.build();
  }

  private void checkCluster(Health.Builder health) {
    try {
      if (admin.clusterStatus().leaderId().isEmpty()) {
        health.down().withDetail("cluster", "there is no leader");
      }
    } catch (OrdoException e) {
      health.down().withDetail("cluster", e.getMessage());
    }
  }
}
