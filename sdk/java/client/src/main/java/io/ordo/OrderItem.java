package io.ordo;

import com.google.protobuf.ByteString;
import com.google.protobuf.InvalidProtocolBufferException;
import java.nio.charset.Charset;
import java.util.List;
import java.util.Objects;

/** One part of an {@link Order}. It is immutable, and {@link #toString} shows no contents. */
public final class OrderItem {
  private final String key;
  private final ByteString payload;

  OrderItem(String key, ByteString payload) {
    this.key = Objects.requireNonNull(key, "key");
    this.payload = payload;
  }

  /** Returns an item. Its key, of 1 to 255 bytes, identifies it within its order. */
  public static OrderItem of(String key, byte[] payload) {
    return new OrderItem(key, ByteString.copyFrom(payload));
  }

  /** Returns an item whose payload is {@code text}, encoded as by {@link Message#of(String)}. */
  public static OrderItem of(String key, String text) {
    return new OrderItem(key, Payloads.ofText(text));
  }

  /**
   * Reads the items from the payload of a finished order, in the order in which they were added.
   *
   * @throws IllegalArgumentException if the payload is not an order
   */
  public static List<OrderItem> parse(byte[] payload) {
    String notAnOrder = "the payload of " + payload.length + " bytes is not an order";
    List<ordo.v1.Orders.OrderItem> items;
    try {
      items = ordo.v1.Orders.Order.parseFrom(payload).getItemsList();
    } catch (InvalidProtocolBufferException e) {
      throw new IllegalArgumentException(notAnOrder, e);
    }
    // Some other payloads parse as unknown fields.
    if ((items.isEmpty() && payload.length > 0)
        || items.stream().anyMatch(item -> item.getKey().isEmpty())) {
      throw new IllegalArgumentException(notAnOrder);
    }
    return items.stream().map(item -> new OrderItem(item.getKey(), item.getPayload())).toList();
  }

  /** Returns the key. */
  public String key() {
    return key;
  }

  /** Returns a copy of the payload. */
  public byte[] payload() {
    return payload.toByteArray();
  }

  /**
   * Returns the payload as text in this charset.
   *
   * @throws PayloadTextException if it is not valid in it
   */
  public String decode(Charset charset) {
    return Payloads.decode(payload(), charset);
  }

  /**
   * Returns an HL7 v2 payload as text, by its MSH-18; see {@link Payloads#decodeHl7(byte[])}.
   *
   * @throws PayloadTextException if it is not HL7, or not valid in its character set
   */
  public String hl7Text() {
    return Payloads.decodeHl7(payload());
  }

  ordo.v1.Orders.OrderItem toWire() {
    return ordo.v1.Orders.OrderItem.newBuilder().setKey(key).setPayload(payload).build();
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof OrderItem item && key.equals(item.key) && payload.equals(item.payload);
  }

  @Override
  public int hashCode() {
    return Objects.hash(key, payload);
  }

  @Override
  public String toString() {
    return "OrderItem[" + payload.size() + " bytes]";
  }
}
