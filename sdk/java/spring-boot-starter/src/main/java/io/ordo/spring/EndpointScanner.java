package io.ordo.spring;

import io.ordo.Assignment;
import io.ordo.Delivery;
import io.ordo.OrdoClient;
import io.ordo.OutageRule;
import io.ordo.PositionStore;
import io.ordo.SubscribeTo;
import io.ordo.spring.ConsumerEndpoint.Targets;
import java.lang.annotation.Annotation;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.regex.Pattern;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.beans.factory.BeanInitializationException;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.config.EmbeddedValueResolver;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.util.ClassUtils;

/**
 * Finds the annotated methods of all beans, and checks them. It reads bean definitions instead of
 * post-processing beans, because nothing else would ever create a lazy bean that only has handlers.
 */
final class EndpointScanner {
  private interface Factory<A> {
    Endpoint create(String name, Object bean, Method method, A annotation);
  }

  private record Stage(String name, String prefix, String owner) {}

  private record Destination(String interfaceName, String name) {
    boolean isWithin(Destination prefix) {
      return name.equals(prefix.name) && interfaceName.startsWith(prefix.interfaceName);
    }
  }

  private static final Pattern NAME = Pattern.compile("[A-Za-z0-9._/-]{1,255}");
  private static final boolean HAS_TRANSACTIONS =
      ClassUtils.isPresent(
          "org.springframework.transaction.interceptor.TransactionAttributeSource",
          EndpointScanner.class.getClassLoader());

  private final ConfigurableListableBeanFactory beans;
  private final OrdoClient client;
  private final OrdoProperties properties;
  private final EmbeddedValueResolver values;
  private final Map<String, Endpoint> endpoints = new TreeMap<>();
  private final List<Stage> stages = new ArrayList<>();
  private final Map<String, WorkerEndpoint> sharedByPrefix = new HashMap<>();
  private final Map<Destination, String> destinationOwners = new HashMap<>();
  private final List<Destination> prefixes = new ArrayList<>();

  EndpointScanner(
      ConfigurableListableBeanFactory beans, OrdoClient client, OrdoProperties properties) {
    this.beans = beans;
    this.client = client;
    this.properties = properties;
    values = new EmbeddedValueResolver(beans);
  }

  /** Returns the endpoint of each {@code bean.method}, or throws an error that names the method. */
  Map<String, Endpoint> scan() {
    for (String beanName : beans.getBeanNamesForType(Object.class)) {
      // A scoped proxy stands for its target, which is checked under its own name.
      if (beans.containsBean(ScopedProxyUtils.getTargetBeanName(beanName))) {
        continue;
      }
      Class<?> type = typeOf(beanName);
      if (type != null && !type.getName().startsWith("org.springframework.")) {
        scan(beanName, type, OrdoWorker.class, this::worker);
        scan(beanName, type, OrdoConsumer.class, this::consumer);
      }
    }
    return endpoints;
  }

  private Class<?> typeOf(String beanName) {
    if (beans.containsSingleton(beanName) && !beans.isFactoryBean(beanName)) {
      return targetClass(beans.getBean(beanName));
    }
    Class<?> type = AutoProxyUtils.determineTargetClass(beans, beanName);
    return type == null ? null : ClassUtils.getUserClass(type);
  }

  private static Class<?> targetClass(Object bean) {
    return ClassUtils.getUserClass(AopProxyUtils.ultimateTargetClass(bean));
  }

  private <A extends Annotation> void scan(
      String beanName, Class<?> type, Class<A> kind, Factory<A> factory) {
    MethodIntrospector.MetadataLookup<A> lookup =
        method -> AnnotatedElementUtils.findMergedAnnotation(method, kind);
    for (Map.Entry<Method, A> found : MethodIntrospector.selectMethods(type, lookup).entrySet()) {
      Method method = found.getKey();
      String name = unusedName(beanName + "." + method.getName());
      try {
        if (!beans.isSingleton(beanName)) {
          throw new IllegalArgumentException("the bean must be a singleton");
        }
        endpoints.put(
            name, factory.create(name, beans.getBean(beanName), method, found.getValue()));
        if (HAS_TRANSACTIONS) {
          RollbackCheck.run(beans, type, method);
        }
      } catch (RuntimeException e) {
        throw new BeanInitializationException(
            "@%s on %s.%s: %s"
                .formatted(kind.getSimpleName(), type.getName(), method.getName(), e.getMessage()),
            e);
      }
    }
  }

  // Overloaded methods share a name.
  private String unusedName(String wanted) {
    String name = wanted;
    for (int n = 2; endpoints.containsKey(name); n++) {
      name = wanted + "#" + n;
    }
    return name;
  }

  private Endpoint worker(String name, Object bean, Method method, OrdoWorker annotation) {
    String prefix = resolve(annotation.interfacePrefix());
    Stage stage =
        new Stage(
            checkName("stage", resolve(annotation.stage())),
            prefix.isEmpty() ? prefix : checkName("interfacePrefix", prefix),
            name);
    for (Stage other : stages) {
      if (other.name().equals(stage.name())
          && (other.prefix().startsWith(stage.prefix())
              || stage.prefix().startsWith(other.prefix()))) {
        throw new IllegalArgumentException(
            "%s also handles the stage \"%s\"; give each an interfacePrefix that excludes the other"
                .formatted(other.owner(), stage.name()));
      }
    }
    stages.add(stage);
    HandlerMethod handler =
        new HandlerMethod(bean, targetClass(bean), method, Assignment.class, this::resolve);
    // A worker has one limit for all its stages, so a method with its own limit cannot share one.
    String concurrency = annotation.concurrency();
    WorkerEndpoint endpoint =
        properties.worker().shared() && resolve(concurrency).isBlank()
            ? sharedByPrefix.computeIfAbsent(
                prefix, it -> newWorker(it.isEmpty() ? "shared" : "shared/" + it, it, ""))
            : newWorker(name, prefix, concurrency);
    endpoint.add(stage.name(), new WorkerMethod(name, handler));
    return endpoint;
  }

  private WorkerEndpoint newWorker(String name, String prefix, String concurrency) {
    OrdoProperties.WorkerSettings settings = properties.worker();
    return new WorkerEndpoint(
        name,
        client
            .worker()
            .name(clientName(name))
            .interfacePrefix(prefix)
            .concurrency(concurrency(concurrency, settings.concurrency()))
            .extendMax(settings.extendMax())
            .drainTimeout(settings.drainTimeout())
            .sendExceptionText(properties.sendExceptionText()));
  }

  private Endpoint consumer(String name, Object bean, Method method, OrdoConsumer annotation) {
    HandlerMethod handler =
        new HandlerMethod(bean, targetClass(bean), method, Delivery.class, this::resolve);
    if (annotation.skipMarkers() && handler.readsContents()) {
      throw new IllegalArgumentException(
          "a skip marker has no payload or headers; with skipMarkers, take only the Delivery");
    }
    OrdoProperties.ConsumerSettings settings = properties.consumer();
    return new ConsumerEndpoint(
        name,
        targets(name, annotation),
        handler,
        client
            .consumer()
            .name(clientName(name))
            .concurrency(concurrency(annotation.concurrency(), settings.concurrency()))
            .closeTimeout(settings.closeTimeout())
            .outageRule(
                beans.getBeanProvider(OutageRule.class).getIfAvailable(OutageRule::standard))
            .sendExceptionText(properties.sendExceptionText()));
  }

  private Targets targets(String owner, OrdoConsumer annotation) {
    List<String> interfaces =
        Arrays.stream(annotation.interfaces())
            .flatMap(names -> Arrays.stream(resolve(names).split(",", -1)))
            .map(name -> checkName("interfaces", name.strip()))
            .toList();
    String prefix = resolve(annotation.interfacePrefix());
    if (interfaces.isEmpty() && prefix.isEmpty()) {
      throw new IllegalArgumentException(
          "interfaces is empty; name at least one, or an interfacePrefix");
    }
    if (!interfaces.isEmpty() && !prefix.isEmpty()) {
      throw new IllegalArgumentException("give either interfaces or interfacePrefix");
    }
    if (annotation.ownPrefix() && prefix.isEmpty()) {
      throw new IllegalArgumentException("ownPrefix needs an interfacePrefix");
    }
    String destination = checkName("destination", resolve(annotation.destination()));
    String receiver = resolve(annotation.receiver());
    // Checked now, so that the error names the method.
    var _ = SubscribeTo.of(destination).receiver(receiver);
    boolean hasPositions = !annotation.positions().isEmpty();
    String bean = resolve(annotation.positions());
    PositionStore store =
        hasPositions && (annotation.ownPrefix() || beans.getBean(bean) instanceof PositionStore)
            ? beans.getBean(bean, PositionStore.class)
            : null;
    PositionLookup positions =
        hasPositions && store == null ? beans.getBean(bean, PositionLookup.class) : null;
    interfaces.forEach(name -> claim(owner, new Destination(name, destination), false));
    if (!prefix.isEmpty()) {
      claim(owner, new Destination(checkName("interfacePrefix", prefix), destination), true);
    }
    return new Targets(
        interfaces,
        prefix,
        annotation.ownPrefix(),
        destination,
        store,
        to -> {
          SubscribeTo target = to.skipMarkers(annotation.skipMarkers()).receiver(receiver);
          if (store != null) {
            return target.positionStore(store);
          }
          return positions == null
              ? target
              : target.position(() -> positions.read(to.interfaceName(), destination));
        });
  }

  /** Two methods for one destination would each get only a part of its messages. */
  private void claim(String owner, Destination wanted, boolean isPrefix) {
    Optional<Destination> taken = prefixes.stream().filter(wanted::isWithin).findAny();
    if (isPrefix) {
      taken =
          taken.or(() ->
              destinationOwners.keySet().stream()
                  .filter(other -> other.isWithin(wanted))
                  .findAny());
      prefixes.add(wanted);
    }
    String other = destinationOwners.put(taken.orElse(wanted), owner);
    if (other != null) {
      throw new IllegalArgumentException(
          "%s already consumes the destination \"%s\" of \"%s\"; give each method its own"
              .formatted(other, wanted.name(), wanted.interfaceName()));
    }
  }

  /** The name that operators see, in the characters and length that the cluster allows. */
  private String clientName(String endpoint) {
    String application = resolve("${spring.application.name:}");
    String name = application.isEmpty() ? endpoint : application + "/" + endpoint;
    String plain = name.replaceAll("[^A-Za-z0-9._/-]", "_");
    return plain.substring(0, Math.min(plain.length(), 255));
  }

  // The cluster would refuse a bad name only later, or never have work for it.
  private static String checkName(String attribute, String name) {
    if (!NAME.matcher(name).matches()) {
      throw new IllegalArgumentException(
          attribute + " has the name \"" + name + "\"; a name is 1 to 255 of [A-Za-z0-9._/-]");
    }
    return name;
  }

  private int concurrency(String attribute, int fallback) {
    String text = resolve(attribute).strip();
    try {
      return text.isEmpty() ? fallback : Integer.parseInt(text);
    } catch (NumberFormatException e) {
      throw new IllegalArgumentException(
          "concurrency is \"" + text + "\"; it must be a whole number", e);
    }
  }

  private String resolve(String attribute) {
    String value = values.resolveStringValue(attribute);
    if (value == null || value.contains("${")) {
      throw new IllegalArgumentException("\"" + attribute + "\" has no value");
    }
    return value;
  }
}
