package io.ordo;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.charset.Charset;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/** The payload, key and headers of a message that a handler gets. */
public sealed interface Contents permits Assignment, Delivery, DeadLetterContents {
  /** Returns a copy of the payload. */
  byte[] payload();

  /** Returns the payload's length in bytes. */
  int payloadSize();

  /**
   * Returns the payload as text in this charset.
   *
   * @throws PayloadTextException if it is not valid in it
   */
  default String decode(Charset charset) {
    return Payloads.decode(payload(), charset);
  }

  /**
   * Returns an HL7 v2 payload as text, by its MSH-18; see {@link Payloads#decodeHl7(byte[])}.
   *
   * @throws PayloadTextException if it is not HL7, or not valid in its character set
   */
  default String hl7Text() {
    return Payloads.decodeHl7(payload());
  }

  /**
   * Returns the items of a message that was built as an {@link Order}; see {@link OrderItem#parse}.
   */
  default List<OrderItem> orderItems() {
    return OrderItem.parse(payload());
  }

  /** Returns the key, which is empty if the message has none. */
  byte[] key();

  /** Returns the key decoded as UTF-8. */
  default String keyText() {
    return new String(key(), UTF_8);
  }

  /** Returns the headers in their order, unmodifiable. */
  Map<String, String> headers();

  /** Returns one header's value. */
  default Optional<String> header(String name) {
    return Optional.ofNullable(headers().get(name));
  }
}
