package io.ordo;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.ByteString;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.UUID;
import ordo.v1.DeliveryOuterClass;
import ordo.v1.DeliveryOuterClass.DeliveredMessage;
import ordo.v1.Work.WorkAssignment;

/**
 * Makes the argument for a handler's unit test, without a cluster.
 *
 * <pre>{@code
 * Outcome outcome = validate(TestMessage.of(Message.of("one parcel")).assignment("validate"));
 * }</pre>
 */
public final class TestMessage {
  private final WorkAssignment.Builder wire = WorkAssignment.newBuilder();

  private TestMessage() {}

  /** Returns this message as sequence 1 of the interface {@code test}, at its first attempt. */
  public static TestMessage of(Message message) {
    ByteString id = message.wire.getMessageId();
    TestMessage test = new TestMessage();
    test.wire
        .setMessageId(id.isEmpty() ? Wire.bytes(UUID.randomUUID()) : id)
        .setPayload(message.wire.getPayload())
        .setKey(message.wire.getKey())
        .addAllHeaders(message.wire.getHeadersList())
        .setIncarnation(1)
        .setLeaseMs(30_000);
    return test.interfaceName("test").sequence(1);
  }

  /** Sets the interface's name, from which its UUID is derived. */
  public TestMessage interfaceName(String name) {
    wire.setInterface(name)
        .setInterfaceId(Wire.bytes(UUID.nameUUIDFromBytes(name.getBytes(UTF_8))));
    return this;
  }

  /** Sets the sequence and the origin. */
  public TestMessage sequence(long sequence) {
    wire.setSequence(sequence).setOrigin(sequence);
    return this;
  }

  /** Sets the number of failed attempts. */
  public TestMessage attempts(int attempts) {
    wire.setAttempts(attempts);
    return this;
  }

  /** Sets how often the stage has deferred the message, and the state that it left. */
  public TestMessage deferred(int deferrals, byte[] state) {
    wire.setDeferrals(deferrals).setDeferState(ByteString.copyFrom(state));
    return this;
  }

  /** Returns the argument for a stage's handler. Extending it does nothing. */
  public Assignment assignment(String stage) {
    wire.setStage(stage).setIdempotencyKey(idempotencyKey(stage));
    return new Assignment(wire.build(), () -> {});
  }

  /** The name-based UUID (SHA-1) that a node would send, in incarnation 1 and without edits. */
  private ByteString idempotencyKey(String stage) {
    ByteString name = ByteString.copyFromUtf8("1/" + wire.getOrigin() + "/" + stage + "/0");
    try {
      byte[] hash =
          MessageDigest.getInstance("SHA-1")
              .digest(wire.getInterfaceId().concat(name).toByteArray());
      hash[6] = (byte) ((hash[6] & 0x0F) | 0x50);
      hash[8] = (byte) ((hash[8] & 0x3F) | 0x80);
      return ByteString.copyFrom(hash, 0, 16);
    } catch (NoSuchAlgorithmException e) {
      throw new AssertionError("every Java platform has SHA-1", e);
    }
  }

  /**
   * Returns the argument for a consumer's handler. It is never aborted, and of its subscription
   * only the names can be used.
   */
  public Delivery delivery(String destination) {
    var message =
        DeliveredMessage.newBuilder()
            .setMessageId(wire.getMessageId())
            .setPayload(wire.getPayload())
            .setKey(wire.getKey())
            .addAllHeaders(wire.getHeadersList())
            .setOrigin(wire.getOrigin())
            .setAcceptedAtMs(System.currentTimeMillis());
    var delivery = DeliveryOuterClass.Delivery.newBuilder().setMessage(message);
    delivery.setSequence(wire.getSequence()).setAttempts(wire.getAttempts());
    Lease timeless = new Lease(() -> 0, () -> 0);
    timeless.confirm(timeless.now());
    Position checkpoint = new Position(Wire.uuid(wire.getInterfaceId()), 1, wire.getSequence() - 1);
    SubscribeTo to = SubscribeTo.of(wire.getInterface()).destination(destination);
    return new Delivery(
        new Subscription(null, 0, to, null),
        delivery.build(),
        new SubscriptionState.Epoch(1, checkpoint, false),
        new Grant(timeless, Runnable::run, 1, checkpoint),
        new AbortSignal(Runnable::run));
  }
}
