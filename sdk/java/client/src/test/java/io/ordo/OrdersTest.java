package io.ordo;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.ordo.admin.InterfaceConfig;
import java.security.MessageDigest;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;

class OrdersTest extends SharedServerTest {
  private final Orders orders = client.orders().timeout(WAIT_MAX);
  private final UUID id = UUID.randomUUID();

  @Test
  void aRepeatedOrderArrivesOnceWithItsItems() throws Exception {
    admin.createInterface(name);
    byte[] digest = MessageDigest.getInstance("SHA-256").digest("NaK".getBytes(UTF_8));
    for (int run = 0; run < 2; run++) {
      Order order = orders.begin(name, id, "patient".getBytes(UTF_8), Duration.ofHours(1));
      order.add("1", "Na");
      order.add(List.of(OrderItem.of("1", "Na"), OrderItem.of("2", "K")));
      assertThat(order.finish(2, Map.of("ward", "3"), digest)).isEqualTo(1);
      assertThat(order.state().sequence()).hasValue(1);
      assertThat(order.items()).isEmpty();
      assertThat(order.abandon()).hasValue(1);
    }

    CompletableFuture<Delivery> received = new CompletableFuture<>();
    client.consumer().start().subscribe(name, received::complete);
    Delivery delivery = received.get();
    assertThat(delivery.orderItems())
        .containsExactly(OrderItem.of("1", "Na"), OrderItem.of("2", "K"));
    assertThat(delivery.messageId()).isEqualTo(id);
    assertThat(delivery.keyText()).isEqualTo("patient");
    assertThat(delivery.headers()).containsEntry("ward", "3");
  }

  @Test
  void anOpenOrderIsListedResumedAndAbandoned() {
    admin.createInterface(name, InterfaceConfig.builder().payloadBytesMax(4 << 20).build());
    // The two items do not fit in one page.
    List<OrderItem> items =
        List.of(OrderItem.of("1", new byte[700_000]), OrderItem.of("2", new byte[700_001]));
    assertThat(orders.begin(name, id).add(items).items()).isEqualTo(2);
    assertThat(orders.list(name).map(OpenOrder::id)).containsExactly(id);

    Order order = orders.resume(name, id);
    assertThat(order.items()).isEqualTo(items);
    assertRefused(Reason.CONFLICTING_ITEM, () -> order.add("1", "other"));
    assertRefused(Reason.CONFLICTING_ITEM, () -> order.finish(3));
    assertThat(order.abandon()).isEmpty();
    assertThat(order.abandon()).isEmpty();
    assertRefused(Reason.UNKNOWN_ORDER, () -> order.finish(2));
  }

  @Test
  void aPausedInterfaceRefusesOnlyACallThatDoesNotWait() throws Exception {
    admin.createInterface(name, InterfaceConfig.builder().paused(true).build());
    CompletableFuture<Order> waiting = CompletableFuture.supplyAsync(() -> orders.begin(name, id));
    assertRefused(Reason.PAUSED, () -> orders.withoutWaiting().begin(name, id));
    assertThat(waiting).isNotDone();
    admin.resumeInterface(name);
    assertThat(waiting.get().state().items()).isZero();
  }

  @Test
  void anotherPayloadIsNoOrder() {
    for (String payload : List.of("MSH|secret", "hi", "\n\0")) {
      assertThatThrownBy(() -> OrderItem.parse(payload.getBytes(UTF_8)))
          .isInstanceOf(IllegalArgumentException.class)
          .hasMessageEndingWith("bytes is not an order");
    }
    assertThat(OrderItem.of("secret", "secret").toString()).doesNotContain("secret");
  }
}
