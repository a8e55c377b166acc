package io.ordo.spring;

import io.ordo.Admin;
import io.ordo.Consumer;
import io.ordo.OrdoException;
import io.ordo.Producer;
import io.ordo.Worker;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.function.Function;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;

/**
 * Reports the state of each annotated method, and of each producer, worker and consumer bean. If
 * all are idle, none of them knows whether the cluster is there, so it asks for the cluster's
 * status, which every role may do.
 */
final class OrdoHealthIndicator implements HealthIndicator {
  private static final Duration STATUS_TIMEOUT = Duration.ofSeconds(2);

  private final Admin admin;
  private final OrdoHandlers handlers;
  private final ListableBeanFactory beans;

  OrdoHealthIndicator(Admin admin, OrdoHandlers handlers, ListableBeanFactory beans) {
    this.admin = admin.timeout(STATUS_TIMEOUT);
    this.handlers = handlers;
    this.beans = beans;
  }

  @Override
  public Health health() {
    Map<String, io.ordo.Health> parts = new LinkedHashMap<>(handlers.health());
    addBeans(parts, Producer.class, Producer::health);
    addBeans(parts, Worker.class, Worker::health);
    addBeans(parts, Consumer.class, Consumer::health);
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

  private <T> void addBeans(
      Map<String, io.ordo.Health> parts, Class<T> type, Function<T, io.ordo.Health> health) {
    beans
        .getBeansOfType(type, false, true)
        .forEach((name, bean) -> parts.put(name, health.apply(bean)));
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
