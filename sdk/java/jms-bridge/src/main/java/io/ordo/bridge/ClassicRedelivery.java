package io.ordo.bridge;

import jakarta.jms.Connection;

/**
 * ActiveMQ Classic's client redelivers after 1 s, and moves a message to the dead letter queue
 * after six redeliveries. The bridge's rollbacks would then reorder messages, and take valid ones
 * away.
 */
final class ClassicRedelivery {
  private ClassicRedelivery() {}

  /** Leaves other providers, and values other than the defaults, as they are. */
  static void replaceDefaults(Connection connection) {
    Object real = JavaxAdapter.unwrap(connection);
    if (!real.getClass().getName().equals("org.apache.activemq.ActiveMQConnection")) {
      return;
    }
    try {
      Object policy = real.getClass().getMethod("getRedeliveryPolicy").invoke(real);
      replace(policy, "MaximumRedeliveries", 6, -1);
      replace(policy, "InitialRedeliveryDelay", 1_000L, 0L);
      replace(policy, "RedeliveryDelay", 1_000L, 0L);
    } catch (ReflectiveOperationException e) {
      throw new IllegalStateException("cannot set the provider's redelivery policy", e);
    }
  }

  private static void replace(Object policy, String property, Object standard, Object wanted)
      throws ReflectiveOperationException {
    var getter = policy.getClass().getMethod("get" + property);
    if (standard.equals(getter.invoke(policy))) {
      policy.getClass().getMethod("set" + property, getter.getReturnType()).invoke(policy, wanted);
    }
  }
}
