package io.ordo;

import io.grpc.Status;
import java.security.SecureRandom;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.PriorityQueue;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import ordo.v1.Ingest.IngestBatch;
import ordo.v1.Ingest.IngestMessage;
import ordo.v1.Ingest.IngestRefused;
import ordo.v1.Ingest.IngestRequest;
import ordo.v1.Ingest.IngestResult;

/**
 * The order of a producer's messages, without any I/O.
 *
 * <p>Each interface has a queue, whose messages are in this order: refused, in flight, waiting. A
 * transient refusal closes the queue, because the node refuses everything behind it until a batch
 * names the latest refusal. The queue reopens once all its messages in flight have a result and the
 * pause is over.
 */
final class SendQueues {
  /** Counted for each message in addition to its encoded size. */
  private static final int ENTRY_BYTES = 256;

  /**
   * Messages in flight after a refusal. Each accepted one allows another, so a full window is not
   * flooded.
   */
  private static final int IN_FLIGHT_AFTER_REFUSAL = 16;

  /** A message until its future is complete. */
  static final class Entry {
    final CompletableFuture<Accepted> future;
    final int cost;
    final boolean hasCallbacks;
    SendCapacity.Period period;
    Observed observed = Observed.NONE;
    private final String interfaceName;

    /** Null once it has a result, so that payloads do not pile up behind slow callbacks. */
    private IngestMessage message;

    private SendQueue queue;

    /**
     * A stream ended while it was in flight, so it may be accepted whatever another stream says.
     */
    private boolean inDoubt;

    private Accepted accepted;
    private OrdoException failure;

    Entry(String interfaceName, IngestMessage message, CompletableFuture<Accepted> future) {
      this.interfaceName = interfaceName;
      this.message = message;
      this.future = future;
      hasCallbacks = future instanceof SendFuture;
      cost = message.getSerializedSize() + ENTRY_BYTES;
    }

    void complete() {
      if (failure == null) {
        observed.accepted(accepted);
        future.complete(accepted);
      } else {
        observed.failed(failure);
        future.completeExceptionally(failure);
      }
    }
  }

  private static final class SendQueue {
    final String name;
    final Deque<Entry> waiting = new ArrayDeque<>(2);
    final Deque<Entry> refused = new ArrayDeque<>(0);
    int inFlight;

    /** Most messages in flight by the interface's dedup_messages, or 0 while that is unknown. */
    int limit;

    int allowance = Integer.MAX_VALUE;
    long lastAccepted;
    long latestRefusal;
    boolean closed;
    long closedUntil;
    int pauses;
    boolean listed;
    boolean asking;

    SendQueue(String name, int limit) {
      this.name = name;
      this.limit = limit;
    }

    boolean maySend() {
      return !closed && !waiting.isEmpty() && inFlight < Math.min(Math.max(limit, 1), allowance);
    }
  }

  private final String producer;
  private final long session = new SecureRandom().nextLong() | 1;
  private final Producer.OnRefusal onRefusal;
  private final int knownLimit;
  private final Map<String, SendQueue> queues = new HashMap<>();
  private final Deque<SendQueue> ready = new ArrayDeque<>();
  private final Queue<SendQueue> pausing =
      new PriorityQueue<>((a, b) -> Long.signum(a.closedUntil - b.closedUntil));
  private final Queue<SendQueue> unasked = new ArrayDeque<>();

  /** Results come in this order. */
  private final Deque<Entry> inFlight = new ArrayDeque<>();

  private final Log refusals = new Log();
  private List<Entry> finished = new ArrayList<>();
  private int unanswered;

  /**
   * With 0 for {@code dedupMessages}, each interface's value has to be {@linkplain #learned
   * learned}.
   */
  SendQueues(String producer, Producer.OnRefusal onRefusal, int dedupMessages) {
    this.producer = producer;
    this.onRefusal = onRefusal;
    knownLimit = dedupMessages == 0 ? 0 : limit(dedupMessages);
  }

  private static int limit(int dedupMessages) {
    return Math.min(Math.max(dedupMessages / 2, 1), 10_000);
  }

  int unanswered() {
    return unanswered;
  }

  boolean hasInFlight() {
    return !inFlight.isEmpty();
  }

  boolean hasReady() {
    return !ready.isEmpty();
  }

  void add(Entry entry) {
    SendQueue queue =
        queues.computeIfAbsent(entry.interfaceName, name -> new SendQueue(name, knownLimit));
    entry.queue = queue;
    queue.waiting.add(entry);
    unanswered++;
    list(queue);
  }

  /** Returns an interface whose dedup_messages is needed, or null. */
  String takeUnasked() {
    SendQueue queue = unasked.poll();
    return queue == null ? null : queue.name;
  }

  /** Records an interface's dedup_messages, or 0 to have it asked again when needed. */
  void learned(String name, int dedupMessages) {
    SendQueue queue = queues.get(name);
    queue.asking = false;
    queue.limit = dedupMessages == 0 ? 0 : limit(dedupMessages);
    list(queue);
  }

  /** Reopens the queues whose pause is over, and returns when the next one ends. */
  OptionalLong openDue(long now) {
    while (!pausing.isEmpty()) {
      if (pausing.peek().closedUntil - now > 0) {
        return OptionalLong.of(pausing.peek().closedUntil);
      }
      SendQueue queue = pausing.remove();
      queue.closed = false;
      while (!queue.refused.isEmpty()) {
        queue.waiting.addFirst(queue.refused.removeLast());
      }
      list(queue);
    }
    return OptionalLong.empty();
  }

  /** Returns the next frame, whose messages are then in flight, or null. */
  IngestRequest nextFrame() {
    IngestRequest.Builder frame = IngestRequest.newBuilder();
    FrameBudget budget = new FrameBudget();
    boolean full = false;
    while (!full && !ready.isEmpty()) {
      SendQueue queue = ready.remove();
      queue.listed = false;
      IngestBatch.Builder batch =
          IngestBatch.newBuilder()
              .setInterface(queue.name)
              .setProducer(producer)
              .setAfterRefusal(queue.latestRefusal)
              .setSession(session)
              .setHeardSequence(queue.lastAccepted);
      while (queue.maySend()) {
        Entry entry = queue.waiting.getFirst();
        full = !budget.take(entry.cost, entry.message.getHeadersCount());
        if (full) {
          break;
        }
        batch.addMessages(entry.message);
        inFlight.add(queue.waiting.removeFirst());
        queue.inFlight++;
      }
      if (batch.getMessagesCount() > 0) {
        frame.addBatches(batch);
      }
      if (full && batch.getMessagesCount() == 0) {
        // It starts the next frame, so that smaller messages of other interfaces cannot starve it.
        queue.listed = true;
        ready.addFirst(queue);
      } else {
        list(queue);
      }
    }
    return frame.getBatchesCount() == 0 ? null : frame.build();
  }

  /** Handles the result of the first message in flight. */
  void onResult(IngestResult result, long now) throws Refusal {
    Entry entry = inFlight.poll();
    if (entry == null) {
      throw Refusal.local(
          Status.Code.INTERNAL, "the node sent more results than there were messages");
    }
    SendQueue queue = entry.queue;
    queue.inFlight--;
    if (result.hasAccepted()) {
      queue.pauses = 0;
      queue.lastAccepted = result.getAccepted().getSequence();
      queue.allowance += queue.allowance < Integer.MAX_VALUE ? 1 : 0;
      var wire = result.getAccepted();
      entry.accepted =
          new Accepted(
              queue.lastAccepted,
              wire.getDuplicate(),
              wire.getOriginalDiscarded(),
              wire.getOtherKey());
      finish(entry, null);
    } else if (result.hasRefused()) {
      onRefused(entry, result.getRefused(), now);
    } else {
      finish(
          entry,
          new OutcomeUnknownException(
              Refusal.local(
                  Status.Code.INTERNAL,
                  "the node sent a result that is neither accepted nor refused")));
    }
    pauseWhenDrained(queue);
    list(queue);
  }

  private void onRefused(Entry entry, IngestRefused refused, long now) {
    Refusal refusal = Refusal.ofItem(refused.getReasonValue(), refused.getText());
    refusal.retryAfterMillis = refused.getRetryAfterMs();
    refusal.expectedProducerSequence = refused.getExpectedProducerSequence();
    refusal.conflictingSequence = refused.getConflictingSequence();
    if (refused.getRefusal() == 0) {
      // A denial comes before deduplication, so it says nothing about an earlier try.
      finish(
          entry,
          entry.inDoubt && refusal.isAboutCredentials()
              ? new OutcomeUnknownException(refusal)
              : new RefusedException(refusal));
      return;
    }
    SendQueue queue = entry.queue;
    queue.latestRefusal = refused.getRefusal();
    queue.allowance = IN_FLIGHT_AFTER_REFUSAL;
    if (!queue.closed) {
      queue.closed = true;
      queue.closedUntil = now;
    }
    if (refusal.reason == Reason.EARLIER_REFUSED) {
      queue.refused.add(entry);
    } else if (onRefusal == Producer.OnRefusal.GIVE_UP) {
      finish(
          entry,
          entry.inDoubt ? new OutcomeUnknownException(refusal) : new RefusedException(refusal));
    } else {
      long pause =
          refusal.retryAfterMillis > 0
              ? refusal.retryAfterMillis
              : Math.min(10L << queue.pauses, 1000);
      queue.pauses = Math.min(queue.pauses + 1, 7);
      queue.closedUntil = now + TimeUnit.MILLISECONDS.toNanos(pause);
      queue.refused.add(entry);
      // A full window comes and goes, but the other reasons may need an operator.
      if (refusal.reason != Reason.WINDOW_FULL) {
        refusals.warn(
            queue.name
                + " refuses messages temporarily, and they will be sent again: "
                + refusal.getMessage());
      }
    }
  }

  /** Makes the messages in flight wait again, in order. Refusal numbers belonged to the stream. */
  void streamEnded() {
    while (!inFlight.isEmpty()) {
      Entry entry = inFlight.removeLast();
      entry.inDoubt = true;
      entry.queue.inFlight--;
      entry.queue.waiting.addFirst(entry);
      pauseWhenDrained(entry.queue);
    }
    for (SendQueue queue : List.copyOf(queues.values())) {
      queue.latestRefusal = 0;
      list(queue);
    }
  }

  /**
   * Fails every message. There must be no stream. Returns true if any of them may have been
   * accepted.
   */
  boolean failAll(Refusal refusal) {
    streamEnded();
    ready.clear();
    pausing.clear();
    OrdoException unknown = new OutcomeUnknownException(refusal);
    OrdoException unsent = refusal.unexecuted();
    boolean anyInDoubt = false;
    for (SendQueue queue : List.copyOf(queues.values())) {
      queue.listed = false;
      queue.closed = false;
      for (Deque<Entry> entries : List.of(queue.refused, queue.waiting)) {
        for (Entry entry = entries.poll(); entry != null; entry = entries.poll()) {
          anyInDoubt |= entry.inDoubt;
          finish(entry, entry.inDoubt ? unknown : unsent);
        }
      }
      list(queue);
    }
    return anyInDoubt;
  }

  /** Returns the messages that got a result since the last call. */
  List<Entry> takeFinished() {
    if (finished.isEmpty()) {
      return List.of();
    }
    List<Entry> taken = finished;
    finished = new ArrayList<>();
    return taken;
  }

  private void finish(Entry entry, OrdoException failure) {
    entry.failure = failure;
    entry.message = null;
    unanswered--;
    finished.add(entry);
  }

  private void pauseWhenDrained(SendQueue queue) {
    if (queue.closed && queue.inFlight == 0) {
      pausing.add(queue);
    }
  }

  /** Puts a queue on the lists that it belongs on after a change. */
  private void list(SendQueue queue) {
    if (!queue.listed && queue.maySend()) {
      queue.listed = true;
      ready.add(queue);
    }
    if (queue.limit != 0 && queue.lastAccepted != 0) {
      return;
    }
    int messages = queue.inFlight + queue.waiting.size();
    if (queue.limit == 0 && !queue.asking && messages > 1) {
      // One message at a time is always safe, so only a second one is worth a call.
      queue.asking = true;
      unasked.add(queue);
    } else if (messages == 0
        && queue.lastAccepted == 0
        && queue.latestRefusal == 0
        && !queue.closed
        && !queue.asking) {
      // Names of interfaces that do not exist must not accumulate.
      queues.remove(queue.name);
    }
  }
}
