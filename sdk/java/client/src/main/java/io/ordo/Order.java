package io.ordo;

import com.google.protobuf.ByteString;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.OptionalLong;
import java.util.UUID;
import ordo.v1.OrderServiceGrpc;
import ordo.v1.Orders.AbandonOrderRequest;
import ordo.v1.Orders.AddItemsRequest;
import ordo.v1.Orders.FinishOrderRequest;
import ordo.v1.Orders.ListItemsRequest;
import ordo.v1.Orders.ListItemsResponse;

/**
 * A message that is being built from parts; see {@link Orders}. Its state is in the cluster, so
 * several threads and processes can add to it. Workers and consumers see it once it is finished,
 * and read it with {@link Contents#orderItems}.
 */
public final class Order {
  private final Orders orders;
  private final String interfaceName;
  private final UUID id;

  Order(Orders orders, String interfaceName, UUID id) {
    this.orders = orders;
    this.interfaceName = Objects.requireNonNull(interfaceName, "interfaceName");
    this.id = Objects.requireNonNull(id, "id");
  }

  /** Returns the name of the interface. */
  public String interfaceName() {
    return interfaceName;
  }

  /** Returns the id, which becomes that of the message. */
  public UUID id() {
    return id;
  }

  /** Adds one item; see {@link #add(List)}. */
  public OrderState add(String key, byte[] payload) {
    return add(List.of(OrderItem.of(key, payload)));
  }

  /** Adds one item {@linkplain OrderItem#of(String, String) of text}; see {@link #add(List)}. */
  public OrderState add(String key, String text) {
    return add(List.of(OrderItem.of(key, text)));
  }

  /**
   * Adds all of the items or none. An item that the order already has changes nothing; one with a
   * known key and another payload fails with {@link Reason#CONFLICTING_ITEM}.
   */
  public OrderState add(List<OrderItem> items) {
    var request =
        AddItemsRequest.newBuilder()
            .setInterface(interfaceName)
            .setOrderId(Wire.bytes(id))
            .addAllItems(items.stream().map(OrderItem::toWire).toList());
    return stateOf(orders.call(OrderServiceGrpc.getAddItemsMethod(), request.build()).getState());
  }

  /** Returns how far the order is. */
  public OrderState state() {
    return stateOf(itemsAfter(0, false).getState());
  }

  /** Returns the items so far, in the order in which they came. A finished order has none. */
  public List<OrderItem> items() {
    List<OrderItem> items = new ArrayList<>();
    ListItemsResponse page;
    do {
      page = itemsAfter(items.size(), true);
      page.getItemsList().forEach(it -> items.add(new OrderItem(it.getKey(), it.getPayload())));
    } while (page.getMore() && page.getItemsCount() > 0);
    return page.getState().getSequence() == 0 ? List.copyOf(items) : List.of();
  }

  /**
   * Makes the order one message, and returns its sequence. Fails with {@link
   * Reason#CONFLICTING_ITEM} unless it has exactly {@code itemCount} items.
   */
  public long finish(int itemCount) {
    return finish(itemCount, Map.of());
  }

  /** Like {@link #finish(int)}, and gives the message headers. */
  public long finish(int itemCount, Map<String, String> headers) {
    return finish(itemCount, headers, new byte[0]);
  }

  /**
   * Like {@link #finish(int, Map)}, and also verifies the contents.
   *
   * @param sha256 the SHA-256 digest of the items' payloads in their order; empty to not compare
   */
  public long finish(int itemCount, Map<String, String> headers, byte[] sha256) {
    if (itemCount < 0) {
      throw new IllegalArgumentException("itemCount is " + itemCount + "; it must not be negative");
    }
    var request =
        FinishOrderRequest.newBuilder()
            .setInterface(interfaceName)
            .setOrderId(Wire.bytes(id))
            .setItems(itemCount)
            .setDigest(ByteString.copyFrom(sha256))
            .addAllHeaders(Wire.headerList(headers));
    return orders.finish(request.build());
  }

  /**
   * Deletes the order with its items.
   *
   * @return its sequence if it was already finished, in which case it remains a message
   */
  public OptionalLong abandon() {
    var request =
        AbandonOrderRequest.newBuilder().setInterface(interfaceName).setOrderId(Wire.bytes(id));
    return AdminMapping.nonzero(
        orders.call(OrderServiceGrpc.getAbandonOrderMethod(), request.build()).getSequence());
  }

  @Override
  public String toString() {
    return "Order[" + interfaceName + ", " + id + "]";
  }

  private ListItemsResponse itemsAfter(int after, boolean withPayloads) {
    var request =
        ListItemsRequest.newBuilder()
            .setInterface(interfaceName)
            .setOrderId(Wire.bytes(id))
            .setWithPayloads(withPayloads)
            .setAfter(after);
    return orders.call(OrderServiceGrpc.getListItemsMethod(), request.build());
  }

  private static OrderState stateOf(ordo.v1.Orders.OrderState it) {
    return new OrderState(AdminMapping.nonzero(it.getSequence()), it.getItems(), it.getBytes());
  }
}
