package io.ordo;

import static org.assertj.core.api.Assertions.assertThat;

import com.google.common.net.InetAddresses;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Server;
import io.grpc.ServerCall;
import io.grpc.ServerServiceDefinition;
import io.grpc.Status;
import io.grpc.netty.NettyServerBuilder;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;
import ordo.rpc.Detail;
import ordo.rpc.ErrorInfo;
import ordo.rpc.RpcStatus;

/** A node with one streaming method, whose every response the test chooses. */
final class FakeNode<Q, A> implements AutoCloseable {
  static final Metadata.Key<String> INCARNATION =
      Metadata.Key.of("ordo-incarnation", Metadata.ASCII_STRING_MARSHALLER);

  private final BlockingQueue<Call<Q, A>> calls = new LinkedBlockingQueue<>();
  private final Server server;

  /** A stream that a client has opened. */
  static final class Call<Q, A> extends ServerCall.Listener<Q> {
    final Metadata metadata;
    private final BlockingQueue<Q> frames = new LinkedBlockingQueue<>();
    private final ServerCall<Q, A> call;

    private Call(ServerCall<Q, A> call, Metadata metadata) {
      this.call = call;
      this.metadata = metadata;
      call.request(Integer.MAX_VALUE);
    }

    @Override
    public void onMessage(Q frame) {
      frames.add(frame);
    }

    Call<Q, A> accept() {
      return accept(1);
    }

    Call<Q, A> accept(int incarnation) {
      Metadata headers = new Metadata();
      headers.put(INCARNATION, Integer.toString(incarnation));
      call.sendHeaders(headers);
      return this;
    }

    Q next() {
      return take(frames);
    }

    Q next(Predicate<Q> wanted) {
      Q frame = next();
      while (!wanted.test(frame)) {
        frame = next();
      }
      return frame;
    }

    void send(A frame) {
      call.sendMessage(frame);
    }

    void end(Status status) {
      call.close(status, new Metadata());
    }

    void end(Status status, String reason, String leader) {
      ErrorInfo info =
          ErrorInfo.newBuilder()
              .setDomain("ordo")
              .setReason(reason)
              .putMetadata("leader", leader)
              .build();
      Detail.Builder detail =
          Detail.newBuilder()
              .setTypeUrl("type.googleapis.com/google.rpc.ErrorInfo")
              .setValue(info.toByteString());
      Metadata trailers = new Metadata();
      trailers.put(
          Metadata.Key.of("grpc-status-details-bin", Metadata.BINARY_BYTE_MARSHALLER),
          RpcStatus.newBuilder().addDetails(detail).build().toByteArray());
      call.close(status, trailers);
    }
  }

  FakeNode(MethodDescriptor<Q, A> method) throws IOException {
    ServerServiceDefinition service =
        ServerServiceDefinition.builder(method.getServiceName())
            .addMethod(
                method,
                (call, metadata) -> {
                  Call<Q, A> opened = new Call<>(call, metadata);
                  calls.add(opened);
                  return opened;
                })
            .build();
    server =
        NettyServerBuilder.forAddress(
                new InetSocketAddress(InetAddresses.forString("127.0.0.1"), 0))
            .addService(service)
            .build()
            .start();
  }

  String address() {
    return "127.0.0.1:" + server.getPort();
  }

  /** Builds a client of this node that waits for the test however long it takes. */
  OrdoClient client(OrdoClient.Builder builder) {
    OrdoClient client = builder.addresses(address()).build();
    client.cluster().graceNanos = TimeUnit.HOURS.toNanos(1);
    return client;
  }

  Call<Q, A> nextCall() {
    return take(calls);
  }

  /** Waits for the next element, and fails the test if none comes. */
  static <T> T take(BlockingQueue<T> queue) {
    try {
      T next = queue.poll(2, TimeUnit.MINUTES);
      assertThat(next).as("the next element").isNotNull();
      return next;
    } catch (InterruptedException e) {
      throw new AssertionError(e);
    }
  }

  @Override
  public void close() {
    server.shutdownNow();
  }
}
