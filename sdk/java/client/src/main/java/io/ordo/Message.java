package io.ordo;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;

import com.google.protobuf.ByteString;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import ordo.v1.Common;
import ordo.v1.Ingest.IngestMessage;

/** A message to send. It is immutable: each {@code with} method returns a copy. */
public final class Message {
  final IngestMessage wire;

  private Message(IngestMessage.Builder wire) {
    this.wire = wire.build();
  }

  /** Creates a message with a copy of this payload. */
  public static Message of(byte[] payload) {
    return new Message(
        IngestMessage.newBuilder()
            .setPayload(ByteString.copyFrom(requireNonNull(payload, "payload"))));
  }

  /**
   * Creates a message with this text: HL7 {@linkplain Payloads#encodeHl7(String) by its MSH-18},
   * and other text in UTF-8.
   *
   * @throws PayloadTextException if it is HL7, and its MSH-18 names no set with all its characters
   */
  public static Message of(String payload) {
    return new Message(
        IngestMessage.newBuilder().setPayload(Payloads.ofText(requireNonNull(payload, "payload"))));
  }

  /**
   * Sets the id, under which the message is accepted only once. Without one, each send draws a
   * random id, which covers only the producer's own replays.
   */
  public Message withId(UUID id) {
    return new Message(wire.toBuilder().setMessageId(Wire.bytes(requireNonNull(id, "id"))));
  }

  /** Sets the key that related messages share, such as a patient id: at most 255 bytes. */
  public Message withKey(String key) {
    return withKey(key.getBytes(UTF_8));
  }

  /** Sets the key that related messages share: at most 255 bytes. */
  public Message withKey(byte[] key) {
    return new Message(wire.toBuilder().setKey(ByteString.copyFrom(key)));
  }

  /** Sets a header. */
  public Message withHeader(String name, String value) {
    return withHeaders(Collections.singletonMap(name, value));
  }

  /**
   * Sets headers. They are sent sorted by name, so that a resent message is equal whatever the
   * order of the map.
   */
  public Message withHeaders(Map<String, String> headers) {
    List<Common.Header> all = Wire.merged(wire.getHeadersList(), headers);
    all.sort(Comparator.comparing(Common.Header::getName));
    return new Message(wire.toBuilder().clearHeaders().addAllHeaders(all));
  }

  /**
   * Identifies the contents by these bytes. A message sent again under the same id is then a
   * duplicate if they are equal, whatever else differs.
   */
  public Message knownBy(byte[] identity) {
    try {
      return new Message(
          wire.toBuilder()
              .setDigest(
                  ByteString.copyFrom(
                      MessageDigest.getInstance("SHA-256").digest(identity), 0, 16)));
    } catch (NoSuchAlgorithmException e) {
      throw new AssertionError("every Java platform has SHA-256", e);
    }
  }

  /**
   * Sets the number that a {@linkplain Producer.Builder#name named} producer gives it: 1, 2, 3 and
   * so on for each interface.
   */
  public Message numbered(long producerSequence) {
    if (producerSequence < 1) {
      throw new IllegalArgumentException(
          "producerSequence is " + producerSequence + "; the first one is 1");
    }
    return new Message(wire.toBuilder().setProducerSequence(producerSequence));
  }

  @Override
  public String toString() {
    return "Message["
        + wire.getPayload().size()
        + " bytes, "
        + wire.getHeadersCount()
        + " headers]";
  }
}
