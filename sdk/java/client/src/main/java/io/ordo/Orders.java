package io.ordo;

import com.google.protobuf.ByteString;
import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.time.Instant;
import java.util.UUID;
import java.util.stream.Stream;
import ordo.v1.OrderServiceGrpc;
import ordo.v1.Orders.BeginOrderRequest;
import ordo.v1.Orders.FinishOrderRequest;
import ordo.v1.Orders.ListOrdersRequest;
import ordo.v1.Orders.ListOrdersResponse;

/**
 * Builds messages from parts. Instances are immutable and thread-safe.
 *
 * <pre>{@code
 * Order order = client.orders().begin("orders", orderId);
 * order.add("sodium", "...");
 * order.add("potassium", "...");
 * long sequence = order.finish(2);
 * }</pre>
 *
 * <p>All calls are idempotent. They block, are repeated across leader changes and back-pressure
 * until the timeout, and then throw an {@link OrdoException}. After a crash, repeat the same calls,
 * or see what has arrived with {@link Order#items}.
 */
public final class Orders {
  private final Caller caller;
  private final Calls.Kind kind;

  Orders(Caller caller) {
    this(caller, Calls.Kind.REPEATABLE);
  }

  private Orders(Caller caller, Calls.Kind kind) {
    this.caller = caller;
    this.kind = kind;
  }

  /** Returns a copy with another timeout for each request, including its retries. Default 10 s. */
  public Orders timeout(Duration timeout) {
    return new Orders(caller.withTimeout(timeout), kind);
  }

  /** Returns a copy whose calls fail immediately if the interface is paused or full. */
  public Orders withoutWaiting() {
    return new Orders(caller, Calls.Kind.REPEATABLE_WITHOUT_WAITING);
  }

  /**
   * Begins an order unless it was begun before. It has no key, and expires after 24 hours.
   *
   * @param id becomes the id of the message
   */
  public Order begin(String interfaceName, UUID id) {
    return begin(interfaceName, id, new byte[0], Duration.ZERO);
  }

  /**
   * Begins an order unless it was begun before.
   *
   * @param id becomes the id of the message
   * @param key the key of the message; empty for none
   * @param timeToLive after which an open order waits for an operator; at most 30 days, and zero
   *     for 24 hours
   */
  public Order begin(String interfaceName, UUID id, byte[] key, Duration timeToLive) {
    var request =
        BeginOrderRequest.newBuilder()
            .setInterface(interfaceName)
            .setOrderId(Wire.bytes(id))
            .setKey(ByteString.copyFrom(key))
            .setTtlMs(ConfigMapping.millis("timeToLive", timeToLive));
    call(OrderServiceGrpc.getBeginOrderMethod(), request.build());
    return resume(interfaceName, id);
  }

  /** Returns an order that was begun earlier, without a call to the cluster. */
  public Order resume(String interfaceName, UUID id) {
    return new Order(this, interfaceName, id);
  }

  /**
   * Returns an interface's unfinished orders, including expired ones. The stream fetches further
   * pages as it is read.
   */
  public Stream<OpenOrder> list(String interfaceName) {
    return Pages.stream(
            ordersAfter(interfaceName, ByteString.EMPTY),
            ListOrdersResponse::getOrdersList,
            ListOrdersResponse::getMore,
            page -> ordersAfter(interfaceName, Pages.last(page.getOrdersList()).getOrderId()))
        .map(Orders::openOrder);
  }

  <Q, R> R call(MethodDescriptor<Q, R> method, Q request) {
    return caller.call(kind, method, request);
  }

  long finish(FinishOrderRequest request) {
    Observed observed =
        Observed.send(
            caller.cluster(),
            request.getInterface(),
            request.getOrderId(),
            request.getHeadersList());
    try {
      var traced = observed.withTraceContext(request.getHeadersList());
      var sent = request.toBuilder().clearHeaders().addAllHeaders(traced).build();
      long sequence = call(OrderServiceGrpc.getFinishOrderMethod(), sent).getSequence();
      observed.accepted(new Accepted(sequence, false));
      return sequence;
    } catch (RuntimeException e) {
      observed.failed(e);
      throw e;
    }
  }

  private ListOrdersResponse ordersAfter(String interfaceName, ByteString after) {
    var request = ListOrdersRequest.newBuilder().setInterface(interfaceName).setAfter(after);
    return caller.read(OrderServiceGrpc.getListOrdersMethod(), request.build());
  }

  private static OpenOrder openOrder(ordo.v1.Orders.OpenOrder it) {
    return new OpenOrder(
        Wire.uuid(it.getOrderId()),
        it.getItems(),
        it.getBytes(),
        Instant.ofEpochMilli(it.getBegunAtMs()),
        Duration.ofMillis(it.getEndsInMs()),
        AdminMapping.time(it.getExpiredAtMs()));
  }
}
