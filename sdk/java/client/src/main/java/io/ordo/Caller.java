package io.ordo;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import java.time.Duration;

/** Makes unary calls with one timeout, and one name and reason for the audit trail. */
record Caller(Cluster cluster, Duration timeout, String actor, String why) {
  private static final Duration TIMEOUT_MAX = Duration.ofDays(1);
  private static final Metadata.Key<byte[]> ACTOR =
      Metadata.Key.of("ordo-actor-bin", Metadata.BINARY_BYTE_MARSHALLER);
  private static final Metadata.Key<byte[]> WHY =
      Metadata.Key.of("ordo-why-bin", Metadata.BINARY_BYTE_MARSHALLER);

  Caller {
    if (timeout.compareTo(Duration.ofMillis(1)) < 0 || timeout.compareTo(TIMEOUT_MAX) > 0) {
      throw new IllegalArgumentException("timeout is " + timeout + "; allowed: 1 ms to 1 day");
    }
    checkLength("actor", actor, 255);
    checkLength("why", why, 1024);
  }

  Caller(Cluster cluster) {
    this(cluster, Duration.ofSeconds(10), "", "");
  }

  Caller withTimeout(Duration timeout) {
    return new Caller(cluster, timeout, actor, why);
  }

  Caller onBehalfOf(String actor, String why) {
    return new Caller(cluster, timeout, actor, why);
  }

  <Q, R> R read(MethodDescriptor<Q, R> method, Q request) {
    return call(Calls.Kind.READ, method, request);
  }

  <Q, R> R change(MethodDescriptor<Q, R> method, Q request) {
    return call(Calls.Kind.CHANGE, method, request);
  }

  <Q, R> R call(Calls.Kind kind, MethodDescriptor<Q, R> method, Q request) {
    Metadata metadata = new Metadata();
    if (!actor.isEmpty()) {
      metadata.put(ACTOR, actor.getBytes(UTF_8));
    }
    if (!why.isEmpty()) {
      metadata.put(WHY, why.getBytes(UTF_8));
    }
    return Calls.call(cluster, kind, method, request, timeout, metadata);
  }

  private static void checkLength(String field, String value, int bytesMax) {
    int bytes = value.getBytes(UTF_8).length;
    if (bytes > bytesMax) {
      throw new IllegalArgumentException(
          field + " has " + bytes + " bytes; at most " + bytesMax + " are allowed");
    }
  }
}
