package io.ordo.opentelemetry;

import io.opentelemetry.api.OpenTelemetry;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanBuilder;
import io.opentelemetry.api.trace.SpanKind;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.api.trace.Tracer;
import io.opentelemetry.api.trace.propagation.W3CTraceContextPropagator;
import io.opentelemetry.context.Context;
import io.opentelemetry.context.propagation.TextMapGetter;
import io.opentelemetry.context.propagation.TextMapPropagator;
import io.ordo.Operation;
import io.ordo.OrdoObserver;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;

/**
 * Creates a span for each send, stage and delivery. Those of a message's stages and deliveries are
 * children of its send span, and are current in the handler. A polled delivery's is not current.
 *
 * <pre>{@code
 * OrdoClient.builder().environment().observer(OrdoTracing.create(openTelemetry)).build();
 * }</pre>
 */
public final class OrdoTracing implements OrdoObserver {
  /** Not the application's propagators: their baggage would be stored with the messages. */
  private static final TextMapPropagator W3C = W3CTraceContextPropagator.getInstance();

  private static final TextMapGetter<Map<String, String>> GETTER =
      new TextMapGetter<>() {
        @Override
        @SuppressWarnings("deprecation") // Abstract in the earlier versions of the API.
        public Iterable<String> keys(Map<String, String> headers) {
          return headers.keySet();
        }

        @Override
        public String get(Map<String, String> headers, String name) {
          return headers.get(name);
        }
      };

  private final Tracer tracer;

  private OrdoTracing(Tracer tracer) {
    this.tracer = tracer;
  }

  /** Returns an observer that uses the tracer {@code ordo} of this instance. */
  public static OrdoTracing create(OpenTelemetry openTelemetry) {
    return new OrdoTracing(openTelemetry.getTracer("ordo"));
  }

  @Override
  public Observation begin(Operation operation) {
    Context carried = W3C.extract(Context.root(), operation.traceContext(), GETTER);
    SpanBuilder span =
        switch (operation.kind()) {
          case SEND ->
              tracer
                  .spanBuilder("send")
                  .setSpanKind(SpanKind.PRODUCER)
                  .addLink(Span.fromContext(carried).getSpanContext());
          case PROCESS ->
              handler("process " + operation.step(), carried, operation)
                  .setAttribute("ordo.stage", operation.step());
          case DELIVER ->
              handler("deliver", carried, operation)
                  .setAttribute("ordo.destination", operation.step());
        };
    return new Traced(
        span.setAttribute("messaging.system", "ordo")
            .setAttribute(
                "messaging.operation.name", operation.kind().name().toLowerCase(Locale.ROOT))
            .setAttribute(
                "messaging.operation.type",
                operation.kind() == Operation.Kind.SEND ? "send" : "process")
            .setAttribute("server.address", operation.serverAddress())
            .setAttribute("server.port", operation.serverPort())
            .setAttribute("messaging.destination.name", operation.interfaceName())
            .setAttribute("messaging.message.id", operation.messageId().toString())
            .startSpan());
  }

  private SpanBuilder handler(String name, Context parent, Operation operation) {
    return tracer
        .spanBuilder(name)
        .setSpanKind(SpanKind.CONSUMER)
        .setParent(parent)
        .setAttribute("ordo.attempt", operation.attempt());
  }

  private record Traced(Span span) implements Observation {
    @Override
    public Map<String, String> traceContext() {
      Map<String, String> headers = new HashMap<>();
      W3C.inject(Context.root().with(span), headers, Map::put);
      return headers;
    }

    @Override
    @SuppressWarnings("MustBeClosedChecker") // The client runs the result.
    public Runnable enter() {
      return span.makeCurrent()::close;
    }

    @Override
    public void end(Result result) {
      span.setAttribute("ordo.outcome", result.outcome());
      if (result.sequence() != 0) {
        span.setAttribute("ordo.sequence", result.sequence());
      }
      result
          .errorType()
          .ifPresent(type -> span.setAttribute("error.type", type).setStatus(StatusCode.ERROR));
      span.end();
    }
  }
}
