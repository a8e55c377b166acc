package io.ordo;

import io.grpc.Status;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Iterator;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import ordo.v1.Work.WorkAssignment;
import ordo.v1.Work.WorkExtend;
import ordo.v1.Work.WorkHello;
import ordo.v1.Work.WorkReport;
import ordo.v1.Work.WorkRequest;
import ordo.v1.Work.WorkResponse;
import ordo.v1.Work.WorkResult;
import ordo.v1.WorkServiceGrpc;

/**
 * Moves assignments and reports between a worker's handlers and its stream, and extends the leases.
 */
final class WorkerLoop extends StreamLoop<WorkRequest, WorkResponse> {
  private static final long HEARTBEAT_EVERY = TimeUnit.SECONDS.toNanos(2);
  private static final long POSTPONE = TimeUnit.MILLISECONDS.toNanos(50);
  private static final long EXTEND_EVERY_MIN = TimeUnit.MILLISECONDS.toNanos(10);

  final Pool handlers;

  private final Pool cancellations = new Pool("ordo-worker-cancel", 4);
  private final Map<String, AsyncStageHandler> stages;
  private final WorkHello hello;
  private final long extendMax;
  private final long drainTimeout;
  private final boolean sendExceptionText;
  private final Reports reports = new Reports();
  private final Set<Job> running = new LinkedHashSet<>();
  private final Set<Job> toExtend = new LinkedHashSet<>();

  /** Handlers that were interrupted at the time limit, and still occupy their threads. */
  private final List<Call> stuck = new ArrayList<>();

  private final AtomicBoolean closeCalled = new AtomicBoolean();
  private final Log failures = new Log();
  private final Log unknownStages = new Log();
  private long nextLeaseCheck = System.nanoTime();
  private boolean draining;
  private boolean resumeScheduled;

  // The state of the current stream.
  private boolean helloSent;
  private long heartbeat;
  private long nextHeartbeat;
  private long receivedAt;

  /** The heartbeat sent with the drain, or 0. After its echo no assignment is on its way. */
  private long drainHeartbeat;

  private boolean drainConfirmed;

  WorkerLoop(Cluster cluster, Worker.Builder settings) {
    super(
        cluster,
        WorkServiceGrpc.getWorkMethod(),
        "ordo-worker",
        Duration.ofSeconds(6),
        Duration.ofNanos(300_000));
    handlers = new Pool("ordo-worker", settings.concurrency);
    stages = Map.copyOf(settings.stages);
    extendMax = settings.extendMax;
    drainTimeout = settings.drainTimeout;
    sendExceptionText = settings.sendExceptionText;
    hello =
        WorkHello.newBuilder()
            .setWorkerId(Wire.bytes(UUID.randomUUID()))
            .setName(settings.name)
            .addAllStages(settings.stages.keySet())
            .setInterfacePrefix(settings.interfacePrefix)
            .setCredits(settings.concurrency)
            // Work is spread evenly among workers, unless the concurrency suggests that it takes
            // microseconds.
            .setBatch(settings.concurrency >= 1024 ? 32 : 1)
            .setChains(true)
            .build();
  }

  /**
   * Starts the drain, and returns false if the worker has ended or was draining. Any thread may
   * call this.
   */
  boolean drain() {
    if (!closeCalled.compareAndSet(false, true)) {
      return false;
    }
    post(() -> {
      draining = true;
      after(drainTimeout, this::endDrain);
      checkExits();
    });
    return true;
  }

  private void checkExits() {
    running.forEach(job -> job.call.signal.checkExit());
    after(AbortSignal.EXIT_CHECK_EVERY, this::checkExits);
  }

  private void endDrain() {
    if (!running.isEmpty()) {
      Log.LOGGER.log(
          Level.WARNING,
          "interrupting "
              + running.size()
              + " handlers that did not finish within the drain timeout");
    }
    stop(
        reports.size() == 0
            ? null
            : new OutcomeUnknownException(
                Refusal.local(
                    Status.Code.DEADLINE_EXCEEDED,
                    "the worker closed while " + reports.size() + " reports had no result")));
  }

  @Override
  void tick(long now) {
    if (!running.isEmpty()) {
      if (now - nextLeaseCheck >= 0) {
        checkLeases(now);
      }
      wakeAt(nextLeaseCheck);
    }
    if (draining && running.isEmpty() && reports.size() == 0 && (drainConfirmed || !isOpen())) {
      stop(null);
    }
  }

  /** Extends the leases that are due or nearly so, which keeps these passes rare. */
  private void checkLeases(long now) {
    nextLeaseCheck = now + HEARTBEAT_EVERY;
    stuck.removeIf(call -> call.returned);
    for (Job job : running) {
      if (extendMax == 0) {
        return;
      }
      Call call = job.call;
      boolean overdue = now - call.since >= extendMax;
      if (overdue && !call.started && stuck.size() >= hello.getCredits()) {
        // Every later message would use up its attempts without ever reaching a handler.
        refusedForGood(
            Refusal.local(
                Status.Code.FAILED_PRECONDITION,
                "all "
                    + stuck.size()
                    + " threads are in handlers that ignore their interrupt; give the handlers' calls timeouts"));
        return;
      }
      if (overdue && call.started) {
        if (call.signal.abort()) {
          stuck.add(call);
          String reason =
              "the handler was interrupted after "
                  + TimeUnit.NANOSECONDS.toMillis(extendMax)
                  + " ms";
          failures.warn(call.assignment + ": " + reason);
          job.ended(call, Outcome.retry(reason));
        } else {
          // The handler has just finished, and a chained stage may need the lease.
          checkLeasesBy(now + EXTEND_EVERY_MIN);
        }
        continue;
      }
      if (job.extendAt - now <= job.extendEvery / 4) {
        job.extended = true;
        toExtend.add(job);
        job.extendAt = now + job.extendEvery;
      }
      checkLeasesBy(job.extendAt);
      if (!overdue && job.hasChain()) {
        // A chained stage's time limit is not in step with the extensions.
        checkLeasesBy(call.since + extendMax);
      }
    }
  }

  private void checkLeasesBy(long at) {
    if (at - nextLeaseCheck < 0) {
      nextLeaseCheck = at;
    }
  }

  @Override
  boolean isHandlerThread() {
    return handlers.ownsCurrentThread();
  }

  @Override
  boolean wantsStream() {
    return true;
  }

  @Override
  void streamOpened(long now) {
    helloSent = false;
    receivedAt = now;
    drainHeartbeat = 0;
    // Thousands of workers find a new leader at once, and must not stay in step.
    nextHeartbeat = now + ThreadLocalRandom.current().nextLong(HEARTBEAT_EVERY);
  }

  @Override
  WorkRequest nextFrame(long now) {
    if (!helloSent) {
      helloSent = true;
      WorkHello.Builder first = hello.toBuilder().setCredits(draining ? 0 : hello.getCredits());
      running.forEach(job -> first.addHolds(job.name()));
      reports.addHolds(first);
      return WorkRequest.newBuilder().setHello(first).build();
    }
    boolean sendsDrain = draining && drainHeartbeat == 0;
    boolean sendsHeartbeat = sendsDrain || now - nextHeartbeat >= 0;
    if (!sendsHeartbeat && !reports.hasUnsent() && toExtend.isEmpty()) {
      return null;
    }
    WorkRequest.Builder frame = WorkRequest.newBuilder().setDrain(sendsDrain);
    if (sendsHeartbeat) {
      frame.setHeartbeat(++heartbeat);
      nextHeartbeat = now + HEARTBEAT_EVERY;
    }
    if (sendsDrain) {
      drainHeartbeat = heartbeat;
    }
    reports.fill(frame);
    for (Iterator<Job> jobs = toExtend.iterator();
        jobs.hasNext() && frame.getExtendsCount() < Wire.FRAME_PARTS_MAX;
        jobs.remove()) {
      frame.addExtends(jobs.next().name());
    }
    return frame.build();
  }

  @Override
  void received(WorkResponse frame, long now) throws Refusal {
    receivedAt = now;
    drainConfirmed |= drainHeartbeat != 0 && frame.getHeartbeat() >= drainHeartbeat;
    if (frame.getWelcome().getUnknownStagesCount() > 0) {
      unknownStages.warn(
          "no interface has these stages yet: " + frame.getWelcome().getUnknownStagesList());
    }
    for (WorkResult result : frame.getResultsList()) {
      reports.onResult(result);
    }
    if (reports.hasPostponed() && !resumeScheduled) {
      resumeScheduled = true;
      after(
          POSTPONE,
          () -> {
            resumeScheduled = false;
            reports.resumePostponed();
          });
    }
    List<Call> calls = new ArrayList<>(frame.getAssignmentsCount());
    for (WorkAssignment assignment : frame.getAssignmentsList()) {
      if (!stages.containsKey(assignment.getStage())) {
        unknownStages.warn(
            "ignoring an assignment for the stage "
                + assignment.getStage()
                + ", which this worker does not have");
        continue;
      }
      Job job = new Job(assignment, now);
      running.add(job);
      checkLeasesBy(job.extendAt);
      calls.add(job.call);
    }
    handlers.executeAll(calls);
  }

  @Override
  long silentNanos(long now) {
    return now - receivedAt;
  }

  @Override
  void streamEnded(long now) {
    drainConfirmed = false;
    reports.streamEnded();
  }

  @Override
  void refusedForGood(Refusal refusal) {
    Log.LOGGER.log(
        Level.ERROR,
        "the worker for " + hello.getStagesList() + " has stopped: " + refusal.getMessage());
    stop(refusal.unexecuted());
  }

  @Override
  void cleanUp(Refusal why) {
    closeCalled.set(true);
    running.forEach(Job::abort);
    handlers.shutdown();
    cancellations.shutdown();
  }

  /** One assignment, with its chained stages, until it has a report. */
  private final class Job {
    final WorkAssignment wire;
    final long extendEvery;
    long extendAt;

    /** The stage that is running or ran last. */
    volatile Call call;

    volatile boolean extended;
    private final Chain chain;
    private boolean aborted;

    /** Ends a slow chain also where leases are not extended automatically. */
    private final long chainUntil;

    Job(WorkAssignment wire, long now) {
      this.wire = wire;
      chain = new Chain(wire);
      call = new Call(this, wire, now);
      long third = call.assignment.lease().toNanos() / 3;
      extendEvery = Math.max(Math.min(third, extendMax), EXTEND_EVERY_MIN);
      extendAt = now + extendEvery;
      chainUntil = now + third;
    }

    boolean hasChain() {
      return wire.getChainCount() > 0;
    }

    WorkExtend name() {
      Call current = call;
      WorkExtend.Builder name =
          WorkExtend.newBuilder()
              .setInterfaceId(wire.getInterfaceId())
              .setSequence(wire.getSequence())
              .setStage(wire.getStage())
              .setTurn(wire.getTurn());
      return Reports.running(name, runningStage(current), current.began);
    }

    private String runningStage(Call current) {
      return hasChain() ? current.input.getStage() : "";
    }

    /** Any thread may call this. A handler that has finished extends nothing. */
    void extend(Call caller) {
      if (caller != call) {
        return;
      }
      extended = true;
      post(() -> {
        if (running.contains(this)) {
          caller.since = System.nanoTime();
          toExtend.add(this);
        }
      });
    }

    /** Takes a call's outcome. Returns the next call to run, or reports and returns null. */
    Call ended(Call last, Outcome outcome) {
      long now = System.nanoTime();
      chain.add(last.input, outcome, now - last.began);
      WorkAssignment input = extended || now - chainUntil >= 0 ? null : chain.next(last.input);
      if (input != null && stages.containsKey(input.getStage())) {
        Call next = new Call(this, input, now);
        if (advance(next)) {
          return next;
        }
      }
      WorkReport report = chain.report();
      post(() -> {
        running.remove(this);
        toExtend.remove(this);
        reports.add(report, runningStage(last), last.began);
      });
      return null;
    }

    /** Returns false after {@link #abort}, which the lock keeps from missing a stage. */
    private synchronized boolean advance(Call next) {
      if (aborted) {
        return false;
      }
      call = next;
      return true;
    }

    synchronized void abort() {
      aborted = true;
      call.signal.abort();
    }
  }

  /** One call of a stage's handler. */
  private final class Call implements Runnable {
    final WorkAssignment input;
    final Assignment assignment;
    final AbortSignal signal = new AbortSignal(cancellations);
    final long began;

    /** The start of the time limit. */
    long since;

    volatile boolean started;
    volatile boolean returned;
    private final Job job;
    private final AtomicReference<Observed> observed = new AtomicReference<>(Observed.NONE);

    /** The thread that is in {@link #handle}, and the call that it runs afterwards. */
    private volatile Thread thread;

    private Call following;

    Call(Job job, WorkAssignment input, long now) {
      this.job = job;
      this.input = input;
      assignment = new Assignment(input, () -> job.extend(this));
      began = now;
      since = now;
    }

    @Override
    public void run() {
      for (Call call = this; call != null; call = call.following) {
        call.handle();
      }
    }

    private void handle() {
      if (!signal.enter()) {
        return;
      }
      started = true;
      thread = Thread.currentThread();
      observed.set(Observed.process(cluster, input));
      // Without an attempt, the same message would end every worker that is started.
      signal.onExit(() -> finished(Outcome.retry(AbortSignal.EXITED), null));
      Runnable exit = observed.get().enter();
      try {
        CompletionStage<Outcome> result = stages.get(input.getStage()).handle(assignment);
        if (result == null) {
          finished(null, null);
          return;
        }
        var _ = result.whenComplete(this::finished);
        if (result instanceof CompletableFuture<Outcome> future) {
          signal.onAbort(() -> future.cancel(true));
        }
      } catch (Throwable e) {
        finished(null, e);
      } finally {
        thread = null;
        signal.leave();
        exit.run();
        returned = true;
      }
    }

    private void finished(Outcome outcome, Throwable thrown) {
      Observed ending = observed.getAndSet(Observed.NONE);
      if (!signal.finish()) {
        ending.aborted();
        return;
      }
      Outcome reported;
      if (thrown != null) {
        reported =
            Outcome.retry(failures.handlerFailed(assignment.toString(), thrown, sendExceptionText));
      } else if (outcome == null) {
        failures.warn(assignment + ": the handler returned null instead of an Outcome");
        reported = Outcome.retry("the handler returned null instead of an Outcome");
      } else {
        reported = outcome.encodedFor(assignment);
      }
      ending.reported(reported, thrown);
      Call next = job.ended(this, reported);
      if (Thread.currentThread() == thread) {
        following = next;
      } else if (next != null) {
        // The thread that completed the future is the application's, and the next stage may block.
        handlers.execute(next);
      }
    }
  }
}
