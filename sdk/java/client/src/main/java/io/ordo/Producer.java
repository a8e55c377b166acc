package io.ordo;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;

import com.google.common.util.concurrent.Uninterruptibles;
import io.grpc.Status;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import ordo.v1.Ingest.IngestMessage;

/**
 * Sends messages in order, many at a time. It is thread-safe.
 *
 * <p>Messages to one interface get their sequences in the order of the calls. After a leader change
 * the producer replays what has no result, so nothing is lost, doubled or reordered.
 */
public final class Producer implements AutoCloseable {
  /**
   * What happens to a message that is refused temporarily, because its interface is full or paused.
   */
  public enum OnRefusal {
    /** It is sent again until it is accepted. Later messages to its interface wait. */
    RETRY,
    /** It fails, and later messages continue. */
    GIVE_UP
  }

  private final ProducerLoop loop;
  private final boolean named;
  private final long closeTimeout;

  private Producer(Builder settings) {
    loop = new ProducerLoop(settings.client.cluster(), settings);
    named = !settings.name.isEmpty();
    closeTimeout = settings.closeTimeout;
  }

  /**
   * Sends a message and waits until it is durable. For throughput, use {@link #sendAsync}.
   *
   * @throws OrdoException if it was not accepted, or the thread was interrupted, in which case the
   *     interrupt stays set
   */
  public Accepted send(String interfaceName, Message message) {
    try {
      return Waiting.get(enqueue(interfaceName, message, new CompletableFuture<>()));
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      throw new OutcomeUnknownException(
          Refusal.local(
              Status.Code.CANCELLED, "the thread was interrupted; the message stays queued"));
    }
  }

  /**
   * Queues a message, and blocks only while the {@linkplain Builder#queueBytesMax queue} is full.
   * The future fails with an {@link OrdoException}; canceling it does not take the message back.
   *
   * <p>All futures of a producer complete on one thread, so a dependent action must not wait for
   * another of them. There, {@code join} and {@code get} of an incomplete one, or of a future
   * derived from it, throw an {@link IllegalStateException}. {@link CompletableFuture#allOf} and
   * {@code anyOf} return futures without that check.
   */
  public CompletableFuture<Accepted> sendAsync(String interfaceName, Message message) {
    return enqueue(interfaceName, message, new SendFuture<>(loop.completions));
  }

  /**
   * Waits until every message queued before this call has a result. Check the futures for failures.
   */
  public void flush() {
    if (loop.completions.ownsCurrentThread()) {
      throw new IllegalStateException(
          "flush() in a callback of the same producer would wait for itself");
    }
    try {
      loop.capacity.flush();
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      throw new OutcomeUnknownException(
          Refusal.local(
              Status.Code.CANCELLED, "the thread was interrupted; the messages stay queued"));
    }
  }

  /** Returns the state of the connection. */
  public Health health() {
    return loop.health();
  }

  /**
   * Takes no more messages, and waits for the results of the queued ones.
   *
   * @throws OrdoException if some had none within the {@linkplain Builder#closeTimeout timeout}
   */
  @Override
  public void close() {
    if (loop.capacity.close()) {
      loop.post(() -> loop.close(closeTimeout));
      try {
        loop.join();
      } finally {
        awaitCallbacks();
      }
    } else {
      loop.joinQuietly();
    }
  }

  /** Closes at once. Messages without a result fail, and nothing is written after this returns. */
  public void abort() {
    loop.capacity.close();
    loop.abort();
    if (!loop.isLoopThread()) {
      loop.joinQuietly();
      awaitCallbacks();
    }
  }

  private void awaitCallbacks() {
    if (!loop.completions.ownsCurrentThread()) {
      CountDownLatch done = new CountDownLatch(1);
      loop.completions.execute(done::countDown);
      if (!Uninterruptibles.awaitUninterruptibly(done, 5, TimeUnit.SECONDS)) {
        Log.LOGGER.log(Level.WARNING, "a callback of a closed producer is still running");
      }
    }
  }

  private CompletableFuture<Accepted> enqueue(
      String interfaceName, Message message, CompletableFuture<Accepted> future) {
    requireNonNull(interfaceName, "interfaceName");
    IngestMessage wire = message.wire;
    if (named != (wire.getProducerSequence() > 0)) {
      throw new IllegalArgumentException(
          "a message must be numbered if the producer has a name, and only then");
    }
    if (wire.getMessageId().isEmpty()) {
      wire = wire.toBuilder().setMessageId(Wire.bytes(UUID.randomUUID())).setRandomId(true).build();
    }
    Observed observed =
        Observed.send(loop.cluster, interfaceName, wire.getMessageId(), wire.getHeadersList());
    Refusal invalid = check(interfaceName, wire);
    if (invalid != null) {
      return failed(observed, new RefusedException(invalid));
    }
    wire = TraceHeaders.outsideDigest(wire, observed.withTraceContext(wire.getHeadersList()));
    SendQueues.Entry entry = new SendQueues.Entry(interfaceName, wire, future);
    entry.observed = observed;
    try {
      loop.capacity.add(entry);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      return failed(
          observed,
          new UnsentException(
              Refusal.local(
                  Status.Code.CANCELLED, "the thread was interrupted while the queue was full")));
    } catch (IllegalStateException closed) {
      observed.failed(closed);
      throw closed;
    }
    loop.wake();
    return entry.future;
  }

  private static CompletableFuture<Accepted> failed(Observed observed, OrdoException failure) {
    observed.failed(failure);
    return CompletableFuture.failedFuture(failure);
  }

  /** Finds what would end the whole stream instead of being refused alone. */
  private static Refusal check(String interfaceName, IngestMessage message) {
    int nameBytes = interfaceName.getBytes(UTF_8).length;
    if (nameBytes == 0 || nameBytes > Wire.NAME_BYTES_MAX) {
      return Refusal.ofItem(
          Reason.INVALID_FIELD,
          "the interface's name has " + nameBytes + " bytes; allowed: 1 to " + Wire.NAME_BYTES_MAX);
    }
    if (message.getHeadersCount() > Wire.FRAME_PARTS_MAX) {
      return Refusal.ofItem(
          Reason.TOO_LARGE,
          "the message has "
              + message.getHeadersCount()
              + " headers; a request allows at most "
              + Wire.FRAME_PARTS_MAX);
    }
    if (message.getSerializedSize() > Wire.BODY_BYTES_MAX) {
      return Refusal.ofItem(
          Reason.TOO_LARGE,
          "the message has "
              + message.getSerializedSize()
              + " bytes; a request allows at most "
              + Wire.BODY_BYTES_MAX);
    }
    return null;
  }

  /** Settings of a producer. */
  public static final class Builder {
    private final OrdoClient client;
    private long closeTimeout = TimeUnit.SECONDS.toNanos(30);
    String name = "";
    OnRefusal onRefusal = OnRefusal.RETRY;
    long giveUpAfter = Long.MAX_VALUE;
    int queueBytesMax = 64 << 20;
    int dedupMessages;
    BooleanSupplier guard;

    Builder(OrdoClient client) {
      this.client = client;
    }

    /**
     * Makes this a numbered producer, all of whose messages must be {@linkplain Message#numbered
     * numbered}.
     */
    public Builder name(String name) {
      this.name = Settings.name("name", name, 1);
      return this;
    }

    /** Sets what happens to temporarily refused messages. Default: {@link OnRefusal#RETRY}. */
    public Builder onRefusal(OnRefusal onRefusal) {
      this.onRefusal = requireNonNull(onRefusal, "onRefusal");
      return this;
    }

    /**
     * Fails the queued messages when no leader was found for this long. Default: they keep waiting.
     */
    public Builder giveUpAfter(Duration time) {
      giveUpAfter = Settings.nanos("giveUpAfter", time);
      return this;
    }

    /**
     * Limits the size of the messages without a result, counting 256 bytes more for each. Default:
     * 64 MiB.
     */
    public Builder queueBytesMax(int bytes) {
      queueBytesMax = Settings.range("queueBytesMax", bytes, 1024, Integer.MAX_VALUE);
      return this;
    }

    /**
     * States the lowest {@code dedup_messages} of the interfaces, half of which may be in flight.
     * Default: each interface is asked.
     */
    public Builder dedupMessages(int messages) {
      dedupMessages = Settings.range("dedupMessages", messages, 1, Integer.MAX_VALUE);
      return this;
    }

    /** Limits how long {@link Producer#close} waits for results. Default: 30 s. */
    public Builder closeTimeout(Duration time) {
      closeTimeout = Settings.nanos("closeTimeout", time);
      return this;
    }

    /**
     * Sets a condition, such as {@link Grant#mayBegin}, that is checked before every write,
     * including replays. Messages wait while it is false or throws. It must not block.
     *
     * <p>When all queued messages fail together, as after a revoked token, nothing more is written
     * until the callbacks of their futures have returned. Those can thus close the guard, but must
     * not wait for this producer.
     */
    public Builder guard(BooleanSupplier guard) {
      this.guard = requireNonNull(guard, "guard");
      return this;
    }

    /** Starts the producer. It connects with its first message. */
    public Producer start() {
      Producer producer = new Producer(this);
      client.start(producer.loop, producer::close);
      return producer;
    }
  }
}
