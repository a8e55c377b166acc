package io.ordo;

import static java.util.Objects.requireNonNull;

import com.google.protobuf.ByteString;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import ordo.v1.Common;

/** Limits of the protocol, and conversions to and from its types. */
final class Wire {
  static final int RESPONSE_BYTES_MAX = 32 << 20;

  /** Largest message or report that fits into a frame. The interface's own limit is lower. */
  static final int BODY_BYTES_MAX = 30 << 20;

  /** Size of a report after which no further stage of its chain begins. */
  static final int CHAIN_BYTES_TARGET = 4 << 20;

  static final int FRAME_BYTES_TARGET = 1 << 20;
  static final int FRAME_ITEMS_MAX = 4_096;

  /** Most headers and destination names, and most lease extensions, in a frame. */
  static final int FRAME_PARTS_MAX = 50_000;

  static final int FRAME_SUBSCRIPTIONS_MAX = 1_024;
  static final int NAME_BYTES_MAX = 255;
  static final int REASON_BYTES_MAX = 1_024;
  private static final Duration PAUSE_MAX = Duration.ofHours(24);

  private Wire() {}

  static UUID uuid(ByteString bytes) {
    if (bytes.size() != 16) {
      return new UUID(0, 0);
    }
    ByteBuffer buffer = bytes.asReadOnlyByteBuffer();
    return new UUID(buffer.getLong(), buffer.getLong());
  }

  static ByteString bytes(UUID id) {
    return ByteString.copyFrom(
        ByteBuffer.allocate(16)
            .putLong(id.getMostSignificantBits())
            .putLong(id.getLeastSignificantBits())
            .array());
  }

  static Map<String, String> headers(List<Common.Header> headers) {
    Map<String, String> map = new LinkedHashMap<>();
    for (Common.Header header : headers) {
      map.putIfAbsent(header.getName(), header.getValue());
    }
    return Collections.unmodifiableMap(map);
  }

  static List<Common.Header> headerList(Map<String, String> headers) {
    List<Common.Header> list = new ArrayList<>(headers.size());
    headers.forEach((name, value) ->
        list.add(
            Common.Header.newBuilder()
                .setName(requireNonNull(name, "header name"))
                .setValue(requireNonNull(value, "header value"))
                .build()));
    return list;
  }

  /** Returns {@code headers} with those of {@code changes} added or replaced. */
  static List<Common.Header> merged(List<Common.Header> headers, Map<String, String> changes) {
    Map<String, String> map = new LinkedHashMap<>(headers(headers));
    map.putAll(changes);
    return headerList(map);
  }

  /** Truncates a reason to the protocol's limit, between two characters. */
  static String reason(String reason) {
    ByteString bytes = ByteString.copyFromUtf8(Objects.requireNonNullElse(reason, ""));
    int end = Math.min(bytes.size(), REASON_BYTES_MAX);
    while (end < bytes.size() && (bytes.byteAt(end) & 0xC0) == 0x80) {
      end--;
    }
    return bytes.substring(0, end).toStringUtf8();
  }

  static long pauseMillis(Duration pause) {
    return pause.isNegative() ? 0 : (pause.compareTo(PAUSE_MAX) > 0 ? PAUSE_MAX : pause).toMillis();
  }
}
