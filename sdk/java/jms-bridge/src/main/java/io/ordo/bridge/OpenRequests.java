package io.ordo.bridge;

import io.ordo.Assignment;
import io.ordo.Outcome;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/** The requests of a stage that await a reply. The worker's concurrency bounds their number. */
final class OpenRequests {
  static final class Request {
    final String correlationId = UUID.randomUUID().toString();
    final CompletableFuture<Outcome> outcome = new CompletableFuture<>();
    final Assignment assignment;

    /** Whether the broker has taken the request. */
    volatile boolean committed;

    private final long openedNanos;
    private String messageId;

    private Request(Assignment assignment, long openedNanos) {
      this.assignment = assignment;
      this.openedNanos = openedNanos;
    }
  }

  /** Oldest first. */
  private final Map<String, Request> byCorrelationId = new LinkedHashMap<>();

  private final Map<String, Request> byMessageId = new HashMap<>();
  private Outcome closedWith;

  synchronized Request open(Assignment assignment, long nowNanos) {
    Request request = new Request(assignment, nowNanos);
    if (closedWith == null) {
      byCorrelationId.put(request.correlationId, request);
    } else {
      request.outcome.complete(closedWith);
    }
    return request;
  }

  /** Many applications correlate a reply by the request's message id. */
  synchronized void sent(Request request, String messageId) {
    if (messageId != null && byCorrelationId.containsKey(request.correlationId)) {
      request.messageId = messageId;
      byMessageId.put(messageId, request);
    }
  }

  /** The open request with this correlation id or message id, or null. */
  synchronized Request find(String id) {
    return byCorrelationId.getOrDefault(id, byMessageId.get(id));
  }

  void finish(Request request, Outcome outcome) {
    synchronized (this) {
      byCorrelationId.remove(request.correlationId);
      byMessageId.remove(request.messageId);
    }
    request.outcome.complete(outcome);
  }

  /** Finishes the requests that were opened before a time, and returns their number. */
  int expire(long beforeNanos, Function<Assignment, Outcome> unanswered, Outcome unsent) {
    List<Request> expired = new ArrayList<>();
    synchronized (this) {
      for (Request request : byCorrelationId.values()) {
        if (request.openedNanos - beforeNanos >= 0) {
          break;
        }
        expired.add(request);
      }
    }
    expired.forEach(request ->
        finish(request, request.committed ? unanswered.apply(request.assignment) : unsent));
    return expired.size();
  }

  /** Finishes all requests, including future ones. */
  void close(Outcome outcome) {
    List<Request> all;
    synchronized (this) {
      closedWith = outcome;
      all = List.copyOf(byCorrelationId.values());
    }
    all.forEach(request -> finish(request, outcome));
  }
}
