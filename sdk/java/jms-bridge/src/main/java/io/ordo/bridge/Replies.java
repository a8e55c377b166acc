package io.ordo.bridge;

import io.ordo.Outcome;
import io.ordo.bridge.Config.ReplyBody;
import io.ordo.bridge.Config.Stage;
import io.ordo.bridge.Config.Verdict;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.TextMessage;
import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;

/** Reads the outcome of a stage from a reply. */
final class Replies {
  static final String OUTCOME_PROPERTY = "OrdoOutcome";
  static final Duration UNAVAILABLE_PAUSE = Duration.ofSeconds(1);

  private Replies() {}

  static Outcome outcome(Message reply, Map<String, String> requestHeaders, Stage route)
      throws JMSException {
    Object value = reply.getObjectProperty(route.outcomeProperty());
    if (value == null && !route.outcomeProperty().equals(OUTCOME_PROPERTY)) {
      // A misspelled name, or an application's error reply, must not pass a validation.
      return Outcome.retry("the reply has no property " + route.outcomeProperty());
    }
    Verdict verdict = value == null ? Verdict.COMPLETE : route.outcomes().get(value.toString());
    if (verdict == null) {
      return Outcome.retry(
          "the reply's property "
              + route.outcomeProperty()
              + " has a value that is not in outcomes");
    }
    String reason =
        Objects.toString(
            reply.getObjectProperty(route.reasonProperty()),
            "the application on " + route.queue() + " gave no reason");
    return switch (verdict) {
      case COMPLETE -> complete(reply, requestHeaders, route);
      case RETRY -> Outcome.retry(reason);
      case REJECT -> Outcome.reject(reason);
      case FILTER -> Outcome.filter(reason);
      case UNAVAILABLE -> Outcome.unavailable(UNAVAILABLE_PAUSE, reason);
    };
  }

  /** The reply's properties that differ from the request's, under the names of their headers. */
  static Map<String, String> changedHeaders(
      Message reply, Map<String, String> requestHeaders, Stage route) throws JMSException {
    Map<String, Object> properties = Headers.properties(reply);
    properties.remove(route.outcomeProperty());
    properties.remove(route.reasonProperty());
    Map<String, String> headerNames = Headers.propertyNames(requestHeaders.keySet());
    Map<String, String> changed = new TreeMap<>();
    properties.forEach((property, value) -> {
      String header = headerNames.getOrDefault(property, property);
      if (!value.toString().equals(requestHeaders.get(header))) {
        changed.put(header, value.toString());
      }
    });
    return changed;
  }

  private static Outcome complete(Message reply, Map<String, String> requestHeaders, Stage route)
      throws JMSException {
    try {
      boolean keep = route.replyBody() == ReplyBody.IGNORE || Bodies.isPlain(reply);
      return (keep ? Outcome.complete() : replacement(reply, requestHeaders, route))
          .withHeaders(changedHeaders(reply, requestHeaders, route));
    } catch (UnusableMessageException e) {
      return Outcome.retry("the reply cannot be used: " + e.getMessage());
    }
  }

  private static Outcome replacement(Message reply, Map<String, String> requestHeaders, Stage route)
      throws JMSException, UnusableMessageException {
    boolean isHl7 = reply instanceof TextMessage text && Bodies.isHl7(text.getText());
    Outcome outcome;
    if (isHl7 && route.charset() == null) {
      // The worker lets the request's characters keep their bytes if MSH-18 names no set.
      outcome = Outcome.complete(((TextMessage) reply).getText());
    } else {
      byte[] payload = Bodies.read(reply, route.charset());
      outcome = payload.length == 0 ? Outcome.complete() : Outcome.complete(payload);
    }
    return isHl7 && Headers.isUnmarked(requestHeaders)
        ? outcome.withHeader(Headers.BODY, Headers.TEXT)
        : outcome;
  }
}
