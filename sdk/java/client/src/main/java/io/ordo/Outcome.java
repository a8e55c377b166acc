package io.ordo;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.ByteString;
import java.time.Duration;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import ordo.v1.Work.WorkComplete;
import ordo.v1.Work.WorkDefer;
import ordo.v1.Work.WorkFilter;
import ordo.v1.Work.WorkReject;
import ordo.v1.Work.WorkReport;
import ordo.v1.Work.WorkRetry;
import ordo.v1.Work.WorkUnavailable;

/**
 * The result of an {@link Assignment}. It is immutable.
 *
 * <p>Operators see the reasons, so keep patient data out of them. They are truncated to 1,024
 * bytes.
 */
public final class Outcome {
  private static final Outcome COMPLETE = new Outcome(WorkComplete.newBuilder());

  /** A report with only its outcome set. */
  final WorkReport wire;

  private Outcome(WorkReport.Builder wire) {
    this.wire = wire.build();
  }

  private Outcome(WorkComplete.Builder complete) {
    this(WorkReport.newBuilder().setComplete(complete));
  }

  /** Completes the stage and keeps the payload. */
  public static Outcome complete() {
    return COMPLETE;
  }

  /** Completes the stage and replaces the payload. */
  public static Outcome complete(byte[] payload) {
    return new Outcome(WorkComplete.newBuilder().setPayload(ByteString.copyFrom(payload)));
  }

  /** Completes the stage and replaces the payload with this text in UTF-8. */
  public static Outcome complete(String payload) {
    return new Outcome(WorkComplete.newBuilder().setPayload(ByteString.copyFromUtf8(payload)));
  }

  /**
   * Counts a failed attempt. The stage runs again after a back-off, up to its {@code max_attempts}.
   */
  public static Outcome retry(String reason) {
    return new Outcome(
        WorkReport.newBuilder().setRetry(WorkRetry.newBuilder().setReason(Wire.reason(reason))));
  }

  /** Fails the message at once, which makes it a dead letter. */
  public static Outcome reject(String reason) {
    return new Outcome(
        WorkReport.newBuilder().setReject(WorkReject.newBuilder().setReason(Wire.reason(reason))));
  }

  /** Skips the message without a dead letter. */
  public static Outcome filter(String reason) {
    return new Outcome(
        WorkReport.newBuilder().setFilter(WorkFilter.newBuilder().setReason(Wire.reason(reason))));
  }

  /** Runs the stage again after this time, without counting an attempt. */
  public static Outcome defer(Duration after) {
    return defer(after, new byte[0]);
  }

  /**
   * Runs the stage again after this time, with up to 4,096 bytes as its {@link
   * Assignment#deferState}.
   */
  public static Outcome defer(Duration after, byte[] state) {
    long millis = TimeUnit.NANOSECONDS.toMillis(Settings.nanos("after", after));
    return new Outcome(
        WorkReport.newBuilder()
            .setDefer(
                WorkDefer.newBuilder().setAfterMs(millis).setState(ByteString.copyFrom(state))));
  }

  /**
   * Suspends the stage for this interface, without counting an attempt, because a system that it
   * needs is down. Name that system as {@code host:port}.
   */
  public static Outcome unavailable(Duration pause, String reason) {
    return new Outcome(
        WorkReport.newBuilder()
            .setUnavailable(
                WorkUnavailable.newBuilder()
                    .setAfterMs(Wire.pauseMillis(pause))
                    .setReason(Wire.reason(reason))));
  }

  /** Makes a completion set a header. An empty value removes it. */
  public Outcome withHeader(String name, String value) {
    return withHeaders(Collections.singletonMap(name, value));
  }

  /** Makes a completion set headers. An empty value removes one, and other headers stay. */
  public Outcome withHeaders(Map<String, String> headers) {
    return new Outcome(
        completion()
            .clearHeaders()
            .addAllHeaders(Wire.merged(wire.getComplete().getHeadersList(), headers)));
  }

  /** Makes a completion set the message's key. */
  public Outcome withKey(String key) {
    return withKey(key.getBytes(UTF_8));
  }

  /** Makes a completion set the message's key. */
  public Outcome withKey(byte[] key) {
    return new Outcome(completion().setKey(ByteString.copyFrom(key)));
  }

  /** Makes a completion route the message to these destinations only, at least one. */
  public Outcome forDestinations(String... destinations) {
    return forDestinations(List.of(destinations));
  }

  /** Makes a completion route the message to these destinations only, at least one. */
  public Outcome forDestinations(Collection<String> destinations) {
    if (destinations.isEmpty()) {
      // The protocol reads an empty list as all destinations.
      throw new IllegalArgumentException(
          "destinations is empty; name at least 1, or use Outcome.filter to deliver to none");
    }
    return new Outcome(completion().addAllDestinations(destinations));
  }

  private WorkComplete.Builder completion() {
    if (!wire.hasComplete()) {
      throw new IllegalStateException(
          "only a completion can change the message, and this is " + this);
    }
    return wire.getComplete().toBuilder();
  }

  /**
   * Outcomes are equal if they report the same, so that a handler's result can be asserted in a
   * test.
   */
  @Override
  public boolean equals(Object other) {
    return other instanceof Outcome outcome && wire.equals(outcome.wire);
  }

  @Override
  public int hashCode() {
    return wire.hashCode();
  }

  @Override
  public String toString() {
    return "Outcome[" + wire.getOutcomeCase() + "]";
  }
}
