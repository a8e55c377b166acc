package io.ordo;

import com.google.common.util.concurrent.Uninterruptibles;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Optional;
import java.util.PriorityQueue;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;

/**
 * The thread of a producer, worker or consumer. It keeps a stream to the leader, and never waits
 * for the network or for a handler, so timers run also while it reconnects. Other threads reach its
 * state through {@link #post}.
 */
abstract class StreamLoop<Q, A> {
  private static final long OPEN_SHORTEST = TimeUnit.SECONDS.toNanos(2);

  /** The first connection of a JVM also loads the classes of Netty and TLS. */
  private static final long OPEN_FIRST = TimeUnit.SECONDS.toNanos(5);

  private static final long OPEN_LONGEST = TimeUnit.SECONDS.toNanos(16);

  /**
   * Longest sleep. Timers stand still while the machine is suspended, but grant deadlines do not.
   */
  private static final long TICK = TimeUnit.MILLISECONDS.toNanos(100);

  private static final long SILENCE_LONGEST = TimeUnit.SECONDS.toNanos(64);

  /** The silence of a stream that worked for this long counts as the first one. */
  private static final long WORKED_MIN = TimeUnit.SECONDS.toNanos(60);

  /** Most frames and tasks in one turn, so that neither delays timers. */
  private static final int FRAMES_PER_TURN = 16;

  private static final int TASKS_PER_TURN = 1 << 16;

  private record Timer(long at, Runnable task) {}

  final Cluster cluster;
  final LeaderFinder finder;

  /** Completes after the thread's last action, exceptionally if it failed. */
  final CompletableFuture<Void> ended = new CompletableFuture<>();

  private final MethodDescriptor<Q, A> method;
  private final Thread thread;
  private final long silenceShortest;
  private final long linger;
  private final Queue<Runnable> inbox = new ConcurrentLinkedQueue<>();
  private final Queue<Timer> timers = new PriorityQueue<>((a, b) -> Long.signum(a.at - b.at));
  private final AtomicBoolean awake = new AtomicBoolean();
  private final Log unreachable = new Log();
  private volatile Health health = Health.of(Health.State.CONNECTING);
  private volatile OrdoException failure;
  private NodeStream<Q, A> stream;
  private boolean open;
  private boolean everOpen;
  private boolean stopped;
  private Long connectAt;
  private long openedAt;
  private long openMax = OPEN_FIRST;
  private long silenceMax;
  private long wakeAt;

  /**
   * Creates the loop without starting it.
   *
   * @param silenceMax the silence after which a node is given up at first
   * @param linger the pause after a frame, during which items gather for the next one
   */
  StreamLoop(
      Cluster cluster,
      MethodDescriptor<Q, A> method,
      String name,
      Duration silenceMax,
      Duration linger) {
    this.cluster = cluster;
    this.method = method;
    this.silenceShortest = silenceMax.toNanos();
    this.silenceMax = silenceShortest;
    this.linger = linger.toNanos();
    finder = new LeaderFinder(cluster);
    thread = new Thread(this::run, name);
  }

  /** Runs once in every turn, with or without a stream. */
  abstract void tick(long now);

  abstract boolean wantsStream();

  abstract void streamOpened(long now);

  /** Returns the next frame to send, or null. */
  abstract Q nextFrame(long now);

  abstract void received(A frame, long now) throws Refusal;

  /** Returns for how long a response has been overdue, or 0. */
  abstract long silentNanos(long now);

  /** Handles the end of a stream that was opened. */
  abstract void streamEnded(long now);

  /** Handles a refusal that a new stream would get too. */
  abstract void refusedForGood(Refusal refusal);

  /** Releases everything, as the thread's last action. */
  abstract void cleanUp(Refusal why);

  /**
   * Returns true to treat a search for the leader that has taken this long as a permanent refusal.
   */
  boolean givesUpAfter(long failingNanos) {
    return false;
  }

  /** Returns true if the end of this loop waits for the current thread. */
  boolean isHandlerThread() {
    return false;
  }

  final void start(boolean daemon) {
    if (!wantsStream()) {
      health = Health.of(Health.State.IDLE);
    }
    thread.setDaemon(daemon);
    thread.start();
  }

  final Health health() {
    return health;
  }

  /** Runs a task on the loop's thread. Any thread may call this. */
  final void post(Runnable task) {
    inbox.add(task);
    wake();
  }

  final void wake() {
    if (!awake.get() && awake.compareAndSet(false, true)) {
      LockSupport.unpark(thread);
    }
  }

  final void after(long nanos, Runnable task) {
    timers.add(new Timer(System.nanoTime() + nanos, task));
  }

  /** Asks for another turn at the given time or earlier. It holds for one turn. */
  final void wakeAt(long at) {
    if (at - wakeAt < 0) {
      wakeAt = at;
    }
  }

  final boolean isOpen() {
    return open;
  }

  final boolean isLoopThread() {
    return Thread.currentThread() == thread;
  }

  /** Ends the loop, with a failure or null. */
  final void stop(OrdoException failure) {
    if (!stopped) {
      stopped = true;
      this.failure = failure;
    }
  }

  /** Waits for the loop's end, and throws its failure. An interrupt stays set. */
  final void join() {
    Uninterruptibles.joinUninterruptibly(thread);
    if (failure != null) {
      throw failure;
    }
  }

  /** Waits for the loop's end, whether or not it failed. */
  final void joinQuietly() {
    Uninterruptibles.joinUninterruptibly(thread);
  }

  private void run() {
    try {
      while (!stopped) {
        awake.set(false);
        boolean sent = turn();
        if (sent) {
          awake.set(true);
          LockSupport.parkNanos(this, linger);
        } else if (!stopped && !awake.get()) {
          LockSupport.parkNanos(this, wakeAt - System.nanoTime());
        }
        Thread.interrupted();
      }
    } catch (RuntimeException | Error e) {
      Log.LOGGER.log(Level.ERROR, thread.getName() + " failed", e);
      stop(
          new OutcomeUnknownException(
              Refusal.local(
                  Status.Code.INTERNAL, "the client failed with " + e.getClass().getName())));
    } finally {
      finish();
    }
  }

  private void finish() {
    try {
      if (stream != null) {
        stream.close();
        stream.awaitClosed();
      }
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    } finally {
      cleanUp(
          failure != null
              ? failure.refusal
              : Refusal.local(Status.Code.CANCELLED, "it was closed"));
      health =
          new Health(
              failure == null ? Health.State.CLOSED : Health.State.FAILED,
              Optional.ofNullable(failure));
      // A dependent action may close the client, which waits for this thread.
      Pool last = new Pool(thread.getName() + "-ended", 1);
      last.shutdown();
      last.execute(() -> {
        if (failure == null) {
          ended.complete(null);
        } else {
          ended.completeExceptionally(failure);
        }
      });
    }
  }

  /** Returns true if it sent a frame. */
  private boolean turn() {
    wakeAt = System.nanoTime() + TICK;
    runTasks();
    try {
      if (stream != null && !stopped) {
        receive();
      }
    } catch (Refusal refusal) {
      failed(stream.address(), refusal);
    }
    tick(System.nanoTime());
    if (!timers.isEmpty()) {
      wakeAt(timers.peek().at);
    }
    if (stream == null && !stopped) {
      connect();
    }
    int sent = 0;
    Q frame;
    while (open
        && !stopped
        && sent < FRAMES_PER_TURN
        && stream.isReady()
        && (frame = nextFrame(System.nanoTime())) != null) {
      stream.send(frame);
      sent++;
    }
    return sent > 0;
  }

  private void runTasks() {
    Runnable task;
    for (int n = 0; n < TASKS_PER_TURN && (task = inbox.poll()) != null; n++) {
      task.run();
    }
    if (!inbox.isEmpty()) {
      wake();
    }
    long now = System.nanoTime();
    while (!timers.isEmpty() && timers.peek().at - now <= 0) {
      timers.remove().task.run();
    }
  }

  private void connect() {
    if (!wantsStream()) {
      connectAt = null;
      finder.gaveUp();
      if (health.state() == Health.State.CONNECTING) {
        health = Health.of(Health.State.IDLE);
      }
      return;
    }
    if (health.state() != Health.State.CONNECTING) {
      health = new Health(Health.State.CONNECTING, health.cause());
    }
    if (connectAt == null) {
      connectAt = System.nanoTime() + finder.pauseNanos();
    }
    if (connectAt - System.nanoTime() > 0) {
      wakeAt(connectAt);
      return;
    }
    connectAt = null;
    String address = finder.next();
    try {
      stream = NodeStream.open(cluster, address, method, this::wake);
      openedAt = System.nanoTime();
    } catch (Refusal refusal) {
      failed(address, refusal);
      wake();
    }
  }

  private void receive() throws Refusal {
    // Read first: whatever arrives during a pause of this process is then taken before the silence
    // is judged.
    long now = System.nanoTime();
    for (int n = 0; n < FRAMES_PER_TURN; n++) {
      A frame = stream.poll();
      if (stream.isAccepted() && !open) {
        opened();
      }
      if (frame == null) {
        checkSilence(now);
        return;
      }
      received(frame, System.nanoTime());
    }
    wake();
  }

  private void opened() {
    open = true;
    everOpen = true;
    openMax = OPEN_SHORTEST;
    finder.succeeded(stream.address());
    health = Health.of(Health.State.CONNECTED);
    streamOpened(System.nanoTime());
  }

  private void checkSilence(long now) throws Refusal {
    long limit = open ? silenceMax : openMax;
    if ((open ? silentNanos(now) : now - openedAt) < limit + cluster.graceNanos) {
      return;
    }
    if (open) {
      // A large message on a slow link would otherwise start again forever.
      silenceMax =
          now - openedAt - limit < WORKED_MIN
              ? Math.min(2 * limit, SILENCE_LONGEST)
              : silenceShortest;
    } else {
      // An overloaded process would otherwise abandon every TLS handshake, and add to its load with
      // the next one.
      openMax = Math.min(2 * limit, OPEN_LONGEST);
    }
    throw Refusal.local(
        Status.Code.DEADLINE_EXCEEDED,
        stream.address() + " did not respond for " + TimeUnit.NANOSECONDS.toMillis(limit) + " ms");
  }

  private void failed(String address, Refusal refusal) {
    if (stream != null) {
      stream.close();
      stream = null;
    }
    if (open) {
      open = false;
      streamEnded(System.nanoTime());
    }
    if (refusal.reason == Reason.NOT_LEADER) {
      // This process completes handshakes, and the followers must hear from it again before its
      // report of an unreachable leader expires.
      openMax = Math.min(openMax, OPEN_FIRST);
    }
    finder.failed(address, refusal);
    Refusal cause = finder.cause(refusal);
    // Certificates that never worked are a mistake in the settings. Those that stop working may be
    // replaced.
    boolean forGood =
        refusal.isFinal()
            || (!everOpen && finder.isRefusedEverywhere())
            || givesUpAfter(finder.failingNanos());
    health =
        new Health(
            forGood ? Health.State.FAILED : Health.State.CONNECTING,
            Optional.of(cause.unexecuted()));
    if (forGood) {
      finder.gaveUp();
      refusedForGood(cause);
    } else if (finder.failingNanos() > OPEN_SHORTEST) {
      unreachable.warn(
          thread.getName() + " has found no leader and keeps trying: " + cause.getMessage());
    }
  }
}
