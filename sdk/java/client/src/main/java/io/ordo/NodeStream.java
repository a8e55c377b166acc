package io.ordo;

import io.grpc.Attributes;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.ClientStreamTracer;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

/**
 * One call to one node. Its owner sends and polls from one thread, and is woken when something
 * changes.
 */
final class NodeStream<Q, A> implements AutoCloseable {
  /** Frames that are read before the owner takes them. */
  private static final int FRAMES_AHEAD = 4;

  private record End(Status status, Metadata trailers) {}

  private final Connection connection;
  private final ClientCall<Q, A> call;
  private final Runnable wake;
  private final Queue<A> frames = new ConcurrentLinkedQueue<>();
  private volatile boolean accepted;
  private volatile int incarnation = 1;
  private volatile boolean reachedTransport;
  private volatile End end;
  private volatile Thread waiter;

  NodeStream(Connection connection, MethodDescriptor<Q, A> method, Metadata extra, Runnable wake) {
    this.connection = connection;
    this.wake = wake;
    call =
        connection.channel.newCall(
            method, CallOptions.DEFAULT.withStreamTracerFactory(new Tracing()));
    Metadata metadata = connection.metadata();
    metadata.merge(extra);
    call.start(new Listener(), metadata);
    call.request(FRAMES_AHEAD);
  }

  /**
   * Starts a call on a connection of its own, so that it shares its flow-control window with no
   * other.
   */
  static <Q, A> NodeStream<Q, A> open(
      Cluster cluster, String address, MethodDescriptor<Q, A> method, Runnable wake)
      throws Refusal {
    return new NodeStream<>(Connection.open(cluster, address), method, new Metadata(), wake);
  }

  String address() {
    return connection.address;
  }

  /** Returns true once the node has accepted the stream. */
  boolean isAccepted() throws Refusal {
    if (!accepted) {
      return false;
    }
    // Another part of this client may have reached a restored cluster since the stream began.
    connection.admit(incarnation);
    return true;
  }

  /** Returns true if a frame can be sent without queuing behind others. */
  boolean isReady() {
    return end == null && call.isReady();
  }

  /** Returns false if no byte of the call can have left this process. */
  boolean mayHaveBeenSent() {
    return reachedTransport;
  }

  void send(Q frame) {
    call.sendMessage(frame);
  }

  void halfClose() {
    call.halfClose();
  }

  /** Returns the next frame, or null if none has arrived. Throws when the stream has ended. */
  A poll() throws Refusal {
    End ended = end;
    A frame = frames.poll();
    if (frame != null) {
      connection.admit(incarnation);
      call.request(1);
      return frame;
    }
    if (ended == null) {
      return null;
    }
    Refusal refusal =
        ended.status.isOk()
            ? Refusal.local(Status.Code.UNAVAILABLE, address() + " ended the stream")
            : connection.refusal(ended.status, ended.trailers);
    refusal.unsent = !reachedTransport;
    throw refusal;
  }

  /** Waits for the next frame, and returns null after the timeout. */
  A next(long timeoutNanos) throws Refusal, InterruptedException {
    long start = System.nanoTime();
    waiter = Thread.currentThread();
    try {
      while (true) {
        A frame = poll();
        long left = timeoutNanos - (System.nanoTime() - start);
        if (frame != null || left <= 0) {
          return frame;
        }
        LockSupport.parkNanos(this, left);
        if (Thread.interrupted()) {
          throw new InterruptedException();
        }
      }
    } finally {
      waiter = null;
    }
  }

  /** Ends the call, but not its connection. */
  void cancel() {
    call.cancel("the client gave up", null);
  }

  /** Closes the connection. Any thread may call this. */
  @Override
  public void close() {
    connection.channel.shutdownNow();
  }

  /** Waits until the connection that was closed writes nothing more. */
  void awaitClosed() throws InterruptedException {
    connection.channel.awaitTermination(2, TimeUnit.SECONDS);
  }

  private void changed() {
    LockSupport.unpark(waiter);
    wake.run();
  }

  private final class Listener extends ClientCall.Listener<A> {
    @Override
    public void onHeaders(Metadata headers) {
      incarnation = Connection.incarnation(headers);
      accepted = true;
      changed();
    }

    @Override
    public void onMessage(A frame) {
      frames.add(frame);
      changed();
    }

    @Override
    public void onReady() {
      changed();
    }

    @Override
    public void onClose(Status status, Metadata trailers) {
      end = new End(status, trailers);
      changed();
    }
  }

  private final class Tracing extends ClientStreamTracer.Factory {
    @Override
    public ClientStreamTracer newClientStreamTracer(
        ClientStreamTracer.StreamInfo info, Metadata headers) {
      return new ClientStreamTracer() {
        @Override
        public void streamCreated(Attributes transport, Metadata sent) {
          reachedTransport = true;
        }
      };
    }
  }
}
