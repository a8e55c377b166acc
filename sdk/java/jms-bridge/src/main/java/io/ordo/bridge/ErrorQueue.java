package io.ordo.bridge;

import jakarta.jms.DeliveryMode;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageProducer;
import java.util.Enumeration;
import java.util.HashMap;
import java.util.Map;

/** Forwards refused messages, in the transaction that consumes them. */
final class ErrorQueue {
  private final MessageProducer producer;
  private final String route;

  ErrorQueue(MessageProducer producer, String route) {
    this.producer = producer;
    this.route = route;
  }

  /** Sends the message itself, since a copy would need its body to be read. */
  void forward(Message message, UnusableMessageException why) throws JMSException {
    Map<String, Object> properties = Headers.properties(message);
    Map<String, Object> fromOrdo = new HashMap<>();
    for (Enumeration<?> names = message.getPropertyNames(); names.hasMoreElements(); ) {
      String name = names.nextElement().toString();
      Object value = name.matches("Ordo[A-Z]\\w*") ? message.getObjectProperty(name) : null;
      if (value instanceof String || value instanceof Number || value instanceof Boolean) {
        fromOrdo.put(name, value);
      }
    }
    String group = message.getStringProperty(Headers.GROUP_ID);
    String id = message.getJMSMessageID();
    // The properties of a received message are read-only until they are cleared.
    message.clearProperties();
    for (Map.Entry<String, String> names : Headers.propertyNames(properties.keySet()).entrySet()) {
      message.setObjectProperty(names.getKey(), properties.get(names.getValue()));
    }
    for (Map.Entry<String, Object> property : fromOrdo.entrySet()) {
      message.setObjectProperty(property.getKey(), property.getValue());
    }
    if (group != null) {
      message.setStringProperty(Headers.GROUP_ID, group);
    }
    if (id != null) {
      message.setStringProperty(Extras.ORIGINAL_ID, id);
    }
    message.setStringProperty("OrdoError", why.code());
    message.setStringProperty("OrdoErrorText", why.getMessage());
    message.setStringProperty("OrdoRoute", route);
    producer.send(
        message, DeliveryMode.PERSISTENT, Message.DEFAULT_PRIORITY, Message.DEFAULT_TIME_TO_LIVE);
  }
}
