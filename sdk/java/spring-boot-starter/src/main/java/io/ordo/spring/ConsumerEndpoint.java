package io.ordo.spring;

import io.ordo.Answer;
import io.ordo.Consumer;
import io.ordo.Delivery;
import io.ordo.Health;
import io.ordo.OrdoException;
import io.ordo.PositionStore;
import io.ordo.SubscribeTo;
import io.ordo.Subscription;
import io.ordo.spring.HandlerMethod.UnfitMessageException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.UnaryOperator;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/** Runs an {@link OrdoConsumer} method in its own consumer, with a subscription per interface. */
final class ConsumerEndpoint implements Endpoint {
  /**
   * What the annotation selects: either names, or a prefix that is not empty. The store may be
   * null.
   */
  record Targets(
      List<String> names,
      String prefix,
      boolean ownsPrefix,
      String destination,
      PositionStore store,
      UnaryOperator<SubscribeTo> settings) {}

  private static final Duration UNFIT_PAUSE = Duration.ofSeconds(1);
  private static final Log log = LogFactory.getLog(ConsumerEndpoint.class);

  private final String name;
  private final Targets targets;
  private final HandlerMethod method;
  private final boolean answers;
  private final Consumer.Builder builder;
  private final Map<String, Subscription> subscriptions = new ConcurrentHashMap<>();
  private final AtomicBoolean failureLogged = new AtomicBoolean();
  private volatile Consumer consumer;

  ConsumerEndpoint(String name, Targets targets, HandlerMethod method, Consumer.Builder builder) {
    Class<?> result = method.returnType().toClass();
    if (result != void.class && result != Answer.class) {
      throw new IllegalArgumentException(
          "the result is a " + method.returnType() + "; it must be void or Answer");
    }
    if (method.isAsync()) {
      throw new IllegalArgumentException(
          "with @Async messages would be acknowledged early and handled out of order; remove it");
    }
    this.name = name;
    this.targets = targets;
    this.method = method;
    this.builder = builder;
    answers = result == Answer.class;
  }

  @Override
  public String name() {
    return name;
  }

  @Override
  public void start() {
    failureLogged.set(false);
    Consumer started = builder.start();
    consumer = started;
    targets.names().forEach(this::subscribe);
    java.util.function.Consumer<SubscribeTo> subscriber =
        to -> started.subscribeAnswering(targets.settings().apply(to), this::handle);
    if (targets.ownsPrefix() && targets.store() != null) {
      started.ownPrefix(targets.prefix(), targets.destination(), targets.store(), subscriber);
    } else if (targets.ownsPrefix()) {
      started.ownPrefix(targets.prefix(), targets.destination(), subscriber);
    } else if (!targets.prefix().isEmpty()) {
      started.subscribePrefix(targets.prefix(), targets.destination(), subscriber);
    }
  }

  @Override
  public void restartFailed() {
    if (consumer.health().state() == Health.State.FAILED) {
      consumer.close();
      start();
      return;
    }
    failureLogged.set(false);
    for (String target : targets.names()) {
      if (subscriptions.get(target).state() == Subscription.State.ENDED) {
        subscribe(target);
      }
    }
  }

  @Override
  public void stop() {
    try (Consumer stopping = consumer) {
      consumer = null;
      subscriptions.clear();
    }
  }

  @Override
  public Health health() {
    Consumer current = consumer;
    if (current == null) {
      return STOPPED;
    }
    boolean subscribed = true;
    for (Subscription subscription : subscriptions.values()) {
      Subscription.State state = subscription.state();
      if (subscription.failure().isPresent()) {
        return new Health(Health.State.FAILED, subscription.failure());
      }
      subscribed &= state == Subscription.State.WAITING || state == Subscription.State.GRANTED;
    }
    Health health = current.health();
    return subscribed || !health.isHealthy()
        ? health
        : new Health(Health.State.CONNECTING, Optional.empty());
  }

  private void subscribe(String interfaceName) {
    SubscribeTo target =
        targets.settings().apply(SubscribeTo.of(interfaceName).destination(targets.destination()));
    subscriptions.put(
        target.interfaceName(),
        consumer.subscribeAnswering(target.onFailure(e -> logFailure(target, e)), this::handle));
  }

  // One line for each restart: a revoked token fails thousands of subscriptions at once.
  private void logFailure(SubscribeTo target, OrdoException failure) {
    if (failureLogged.compareAndSet(false, true)) {
      log.error(
          "%s has failed on \"%s\" and will subscribe again: %s"
              .formatted(name, target.interfaceName(), failure.getMessage()));
    }
  }

  private Answer handle(Delivery delivery) throws Exception {
    try {
      Object result = method.call(delivery);
      return answers ? (Answer) result : Answer.ack();
    } catch (UnfitMessageException e) {
      return Answer.retry(UNFIT_PAUSE, e.getMessage());
    }
  }
}
