package io.ordo.spring;

import io.ordo.Admin;
import io.ordo.Consumer;
import io.ordo.OrdoException;
import io.ordo.Producer;
import io.ordo.Worker;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;
import org.springframework.beans.factory.ListableBeanFactory;

/**
 * Reports the state of each annotated method, and of each producer, worker and consumer bean. If
 * all are idle, none of them knows whether the cluster is there, so it asks for the cluster's
 * status, which every role may do.
 */
final class HealthCheck {
  /** Independent of Spring Boot's health types, which differ between its versions 3 and 4. */
  record Report(boolean up, Map<String, String> details) {
    String status() {
      return up ? "UP" : "DOWN";
    }
  }

  private static final Duration STATUS_TIMEOUT = Duration.ofSeconds(2);

  private final Admin admin;
  private final OrdoHandlers handlers;
  private final ListableBeanFactory beans;

  HealthCheck(Admin admin, OrdoHandlers handlers, ListableBeanFactory beans) {
    this.admin = admin.timeout(STATUS_TIMEOUT);
    this.handlers = handlers;
    this.beans = beans;
  }

  Report run() {
    Map<String, io.ordo.Health> parts = new LinkedHashMap<>(handlers.health());
    addBeans(parts, Producer.class, Producer::health);
    addBeans(parts, Worker.class, Worker::health);
    addBeans(parts, Consumer.class, Consumer::health);
    boolean healthy = parts.values().stream().allMatch(io.ordo.Health::isHealthy);
    Map<String, String> details = new LinkedHashMap<>();
    parts.forEach((name, part) ->
        details.put(name, part.state() + part.cause().map(e -> ": " + e.getMessage()).orElse("")));
    if (parts.values().stream().allMatch(part -> part.state() == io.ordo.Health.State.IDLE)) {
      Optional<String> problem = clusterProblem();
      problem.ifPresent(text -> details.put("cluster", text));
      healthy &= problem.isEmpty();
    }
    return new Report(healthy, details);
  }

  private <T> void addBeans(
      Map<String, io.ordo.Health> parts, Class<T> type, Function<T, io.ordo.Health> health) {
    beans
        .getBeansOfType(type, false, true)
        .forEach((name, bean) -> parts.put(name, health.apply(bean)));
  }

  private Optional<String> clusterProblem() {
    try {
      return admin.clusterStatus().leaderId().isEmpty()
          ? Optional.of("there is no leader")
          : Optional.empty();
    } catch (OrdoException e) {
      return Optional.of(e.getMessage());
    }
  }
}
