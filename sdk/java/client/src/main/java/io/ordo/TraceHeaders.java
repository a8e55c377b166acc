package io.ordo;

import com.dynatrace.hash4j.hashing.HashStream128;
import com.dynatrace.hash4j.hashing.HashValue128;
import com.dynatrace.hash4j.hashing.Hashing;
import com.google.protobuf.ByteString;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import ordo.v1.Common;
import ordo.v1.Ingest.IngestMessage;

/** The headers of W3C Trace Context, which a message carries outside of its digest. */
final class TraceHeaders {
  private static final String PARENT = "traceparent";
  private static final List<String> NAMES = List.of(PARENT, "tracestate");
  private static final int HEADERS_MAX = 64;
  private static final int HEADER_BYTES_MAX = 16 << 10;

  private TraceHeaders() {}

  static Map<String, String> of(List<Common.Header> headers) {
    return Wire.headers(headers.stream().filter(it -> NAMES.contains(it.getName())).toList());
  }

  /** Adds a context, unless the headers have their own or the node would then refuse them. */
  static List<Common.Header> add(List<Common.Header> headers, Map<String, String> context) {
    if (!context.containsKey(PARENT)) {
      return headers;
    }
    Map<String, String> own = of(headers);
    if (own.containsKey(PARENT)) {
      return headers;
    }
    List<Common.Header> traced = new ArrayList<>(headers);
    for (String name : NAMES) {
      String value = context.getOrDefault(name, "");
      if (!value.isEmpty() && !own.containsKey(name)) {
        traced.add(Common.Header.newBuilder().setName(name).setValue(value).build());
      }
    }
    long bytes =
        traced.stream()
            .mapToLong(it -> (long) it.getNameBytes().size() + it.getValueBytes().size())
            .sum();
    return traced.size() > HEADERS_MAX || bytes > HEADER_BYTES_MAX ? headers : traced;
  }

  /** Gives a message the result of {@link #add}, and the digest that it would have without. */
  static IngestMessage outsideDigest(IngestMessage message, List<Common.Header> traced) {
    if (traced.size() == message.getHeadersCount()) {
      return message;
    }
    return message.toBuilder()
        .clearHeaders()
        .addAllHeaders(traced)
        .setDigest(digest(message))
        .build();
  }

  /** Returns the message's digest, or what the node computes for a message without one. */
  static ByteString digest(IngestMessage message) {
    if (!message.getDigest().isEmpty()) {
      return message.getDigest();
    }
    HashStream128 hash = Hashing.xxh3_128().hashStream();
    put(hash, message.getPayload());
    for (Common.Header header : message.getHeadersList()) {
      put(hash, header.getNameBytes());
      put(hash, header.getValueBytes());
    }
    HashValue128 value = hash.get();
    return ByteString.copyFrom(
        ByteBuffer.allocate(16)
            .putLong(value.getMostSignificantBits())
            .putLong(value.getLeastSignificantBits())
            .array());
  }

  private static void put(HashStream128 hash, ByteString part) {
    // The length is big-endian, and putLong is little-endian.
    hash.putLong(Long.reverseBytes(part.size())).putBytes(part.toByteArray());
  }
}
