package io.ordo;

import io.grpc.Metadata;
import io.grpc.Status;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import ordo.v1.Admin.GetInterfaceRequest;
import ordo.v1.AdminServiceGrpc;
import ordo.v1.Ingest.IngestRequest;
import ordo.v1.Ingest.IngestResponse;
import ordo.v1.Ingest.IngestResult;
import ordo.v1.IngestServiceGrpc;

/** Moves messages and results between a producer's queues and its stream. */
final class ProducerLoop extends StreamLoop<IngestRequest, IngestResponse> {
  private static final int LOOKUPS_MAX = 16;
  private static final int DEDUP_MESSAGES_DEFAULT = 1000;

  final SendCapacity capacity;

  /** Completes futures in order, so that their dependent actions cannot stall the stream. */
  final Pool completions = new Pool("ordo-producer-results", 1);

  private final Pool lookups = new Pool("ordo-producer-lookup", LOOKUPS_MAX);
  private final SendQueues queues;

  /** Null if there is none. */
  private final BooleanSupplier guard;

  private final long giveUpAfter;
  private final Log guardFailures = new Log();
  private volatile boolean aborted;
  private boolean closing;
  private int lookupsRunning;

  /** How often all messages have failed without their callbacks having run yet. */
  private int failuresUnseen;

  private long receivedAt;

  ProducerLoop(Cluster cluster, Producer.Builder settings) {
    super(
        cluster,
        IngestServiceGrpc.getIngestMethod(),
        "ordo-producer",
        Duration.ofSeconds(10),
        Duration.ofNanos(300_000));
    capacity = new SendCapacity(settings.queueBytesMax);
    queues = new SendQueues(settings.name, settings.onRefusal, settings.dedupMessages);
    guard = settings.guard;
    giveUpAfter = settings.giveUpAfter;
  }

  void close(long timeout) {
    closing = true;
    after(
        timeout,
        () -> {
          capacity.takeArrived().forEach(queues::add);
          if (queues.unanswered() > 0) {
            String last =
                health()
                    .cause()
                    .map(cause -> "; last error: " + cause.refusal.getMessage())
                    .orElse("");
            Refusal refusal =
                Refusal.local(
                    Status.Code.DEADLINE_EXCEEDED,
                    "the producer was closed while "
                        + queues.unanswered()
                        + " messages had no result"
                        + last);
            stop(
                queues.failAll(refusal)
                    ? new OutcomeUnknownException(refusal)
                    : new UnsentException(refusal));
          }
        });
  }

  /** Any thread may call this. */
  void abort() {
    aborted = true;
    wake();
  }

  @Override
  void tick(long now) {
    capacity.takeArrived().forEach(queues::add);
    queues.openDue(now).ifPresent(this::wakeAt);
    String name;
    while (isOpen() && lookupsRunning < LOOKUPS_MAX && (name = queues.takeUnasked()) != null) {
      lookUp(name);
    }
    completeFinished();
    if (aborted || (closing && queues.unanswered() == 0)) {
      stop(null);
    }
  }

  private void lookUp(String name) {
    lookupsRunning++;
    lookups.execute(() -> {
      try {
        int known =
            Calls.call(
                    cluster,
                    Calls.Kind.READ,
                    AdminServiceGrpc.getGetInterfaceMethod(),
                    GetInterfaceRequest.newBuilder().setName(name).build(),
                    Duration.ofSeconds(10),
                    new Metadata())
                .getInterface()
                .getConfig()
                .getDedupMessages();
        post(() -> queues.learned(name, known == 0 ? DEDUP_MESSAGES_DEFAULT : known));
      } catch (OrdoException | IllegalStateException e) {
        Log.LOGGER.log(
            Level.DEBUG, () -> "sending one message at a time to " + name + ": " + e.getMessage());
        // Nodes count and audit every denial.
        long seconds = e instanceof OrdoException failure && failure.isAboutCredentials() ? 10 : 1;
        post(() -> after(TimeUnit.SECONDS.toNanos(seconds), () -> queues.learned(name, 0)));
      } finally {
        post(() -> lookupsRunning--);
      }
    });
  }

  private void completeFinished() {
    List<SendQueues.Entry> finished = queues.takeFinished();
    if (finished.isEmpty()) {
      return;
    }
    capacity.free(finished);
    List<SendQueues.Entry> direct = new ArrayList<>();
    List<SendQueues.Entry> withCallbacks = new ArrayList<>();
    finished.forEach(entry -> (entry.hasCallbacks ? withCallbacks : direct).add(entry));
    complete(direct);
    if (!withCallbacks.isEmpty()) {
      completions.execute(() -> complete(withCallbacks));
    }
  }

  private void complete(List<SendQueues.Entry> entries) {
    entries.forEach(SendQueues.Entry::complete);
    capacity.completed(entries);
  }

  @Override
  boolean wantsStream() {
    return queues.unanswered() > 0;
  }

  @Override
  void streamOpened(long now) {
    receivedAt = now;
  }

  @Override
  IngestRequest nextFrame(long now) {
    if (!queues.hasReady() || !guardAllows() || aborted) {
      return null;
    }
    if (!queues.hasInFlight()) {
      receivedAt = now;
    }
    return queues.nextFrame();
  }

  private boolean guardAllows() {
    try {
      // A failure's callback may turn the guard false, so that later messages do not overtake the
      // failed ones.
      return guard == null || (failuresUnseen == 0 && guard.getAsBoolean());
    } catch (RuntimeException e) {
      guardFailures.warn("messages wait because the producer's guard threw " + Log.withoutText(e));
      return false;
    }
  }

  @Override
  void received(IngestResponse frame, long now) throws Refusal {
    receivedAt = now;
    for (IngestResult result : frame.getResultsList()) {
      queues.onResult(result, now);
    }
  }

  @Override
  long silentNanos(long now) {
    return queues.hasInFlight() ? now - receivedAt : 0;
  }

  @Override
  void streamEnded(long now) {
    queues.streamEnded();
  }

  @Override
  boolean givesUpAfter(long failingNanos) {
    return failingNanos > giveUpAfter;
  }

  @Override
  void refusedForGood(Refusal refusal) {
    queues.failAll(refusal);
    completeFinished();
    failuresUnseen++;
    completions.execute(() -> post(() -> failuresUnseen--));
  }

  @Override
  void cleanUp(Refusal why) {
    capacity.close();
    capacity.takeArrived().forEach(queues::add);
    queues.failAll(
        aborted ? Refusal.local(Status.Code.CANCELLED, "the producer was aborted") : why);
    completeFinished();
    completions.shutdown();
    lookups.shutdown();
  }
}
