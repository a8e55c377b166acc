package io.ordo.bridge;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import jakarta.jms.Connection;
import jakarta.jms.MessageConsumer;
import jakarta.jms.Session;
import jakarta.jms.TransactionRolledBackException;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

class FenceTest {
  @RegisterExtension static final EmbeddedBroker jms = new EmbeddedBroker();

  private final BlockingQueue<Object> closed = new LinkedBlockingQueue<>();
  private volatile boolean backedOut;
  private String queue;
  private Connection connection;
  private Activation activation;

  @BeforeEach
  void activate() throws Exception {
    queue = jms.newQueue().getQueueName();
    Config.Route route =
        Configs.route(Configs.RECEIVE + "fence_queue = '" + queue + "'", Config.Receive.class);
    connection = (Connection) observe(Connection.class, jms.connect(null));
    activation = new Activation(jms.broker(), connection, null, () -> false);
    Fence fence = new Fence(jms.broker(), connection, route);
    fence.create();
    fence.take(activation);
    fence.watch(activation);
  }

  @AfterEach
  void close() {
    activation.close();
  }

  @Test
  void aTokenThatTheBrokerTakesBackWithoutAWordEndsTheActivation() throws Exception {
    assertThat(activation.mayBegin()).isTrue();
    jms.dropFirstConsumer(queue);
    assertEnds("the broker has taken back the fence's token");
  }

  @Test
  void aRollbackThatTheProviderReportsEndsTheActivation() {
    backedOut = true;
    assertEnds("may be lost: TransactionRolledBackException");
  }

  @Test
  void theTokenOutlastsTheSessionsOfTheMessages() throws Exception {
    Session messages = activation.transactedSession();
    activation.end("the test has ended it");
    assertThat(closed.take()).isSameAs(messages);
    assertThat(closed.take()).isSameAs(connection);
  }

  private void assertEnds(String why) {
    assertThatThrownBy(() -> activation.sleep(Duration.ofMinutes(3))).hasMessageContaining(why);
    assertThat(activation.mayBegin()).isFalse();
  }

  /** Records what is closed, and fails as IBM MQ does after it has backed out a transaction. */
  private Object observe(Class<?> type, Object real) {
    return Proxy.newProxyInstance(
        type.getClassLoader(),
        new Class<?>[] {type},
        (proxy, method, arguments) -> {
          if (method.getName().equals("close")) {
            closed.add(proxy);
          } else if (method.getName().equals("receive") && backedOut) {
            throw new TransactionRolledBackException("MQRC_BACKED_OUT");
          }
          try {
            Object result = method.invoke(real, arguments);
            Class<?> returned = method.getReturnType();
            boolean observed = List.of(Session.class, MessageConsumer.class).contains(returned);
            return observed ? observe(returned, result) : result;
          } catch (InvocationTargetException e) {
            throw e.getCause();
          }
        });
  }
}
