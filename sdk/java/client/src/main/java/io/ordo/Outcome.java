package io.ordo;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.ByteString;
import java.time.Duration;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Objects;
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
  private static final Outcome COMPLETE = new Outcome(WorkComplete.newBuilder(), null);

  /** A report with only its outcome set. */
  final WorkReport wire;

  /** A completion's HL7 text that its MSH-18 does not suffice to encode, or null. */
  private final String pendingText;

  private Outcome(WorkReport.Builder wire) {
    this.wire = wire.build();
    pendingText = null;
  }

  private Outcome(WorkComplete.Builder complete, String pendingText) {
    wire = WorkReport.newBuilder().setComplete(complete).build();
    this.pendingText = pendingText;
  }

  /** Completes the stage and keeps the payload. */
  public static Outcome complete() {
    return COMPLETE;
  }

  /** Completes the stage and replaces the payload. */
  public static Outcome complete(byte[] payload) {
    return new Outcome(WorkComplete.newBuilder().setPayload(ByteString.copyFrom(payload)), null);
  }

  /**
   * Completes the stage and replaces the payload with this text: HL7 by its MSH-18, and other text
   * in UTF-8. If MSH-18 names no set, the characters that the message came with keep their bytes.
   * HL7 that cannot be encoded in either way counts as a failed attempt.
   */
  public static Outcome complete(String payload) {
    try {
      return new Outcome(WorkComplete.newBuilder().setPayload(Payloads.ofText(payload)), null);
    } catch (PayloadTextException e) {
      return new Outcome(WorkComplete.newBuilder(), payload);
    }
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
            .addAllHeaders(Wire.merged(wire.getComplete().getHeadersList(), headers)),
        pendingText);
  }

  /** Makes a completion set the message's key. */
  public Outcome withKey(String key) {
    return withKey(key.getBytes(UTF_8));
  }

  /** Makes a completion set the message's key. */
  public Outcome withKey(byte[] key) {
    return new Outcome(completion().setKey(ByteString.copyFrom(key)), pendingText);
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
    return new Outcome(completion().addAllDestinations(destinations), pendingText);
  }

  /** Returns what to report for this assignment. */
  Outcome encodedFor(Assignment work) {
    if (pendingText == null) {
      return this;
    }
    try {
      byte[] payload = Payloads.encodeResult(pendingText, work.payload());
      return new Outcome(completion().setPayload(ByteString.copyFrom(payload)), null);
    } catch (PayloadTextException e) {
      return retry("the result cannot be encoded: " + e.getMessage());
    }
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
    return other instanceof Outcome outcome
        && wire.equals(outcome.wire)
        && Objects.equals(pendingText, outcome.pendingText);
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
