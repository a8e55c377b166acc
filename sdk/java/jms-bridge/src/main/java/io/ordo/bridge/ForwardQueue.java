package io.ordo.bridge;

import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageProducer;
import java.util.Enumeration;
import java.util.HashMap;
import java.util.Map;

/** Passes messages on to the old system, in the transaction that consumes them. */
final class ForwardQueue {
  private final MessageProducer producer;

  ForwardQueue(MessageProducer producer) {
    this.producer = producer;
  }

  /** Sends the message itself, so that any type of body stays as it is. */
  void forward(Message message) throws JMSException {
    Map<String, Object> properties = new HashMap<>();
    for (Enumeration<?> names = message.getPropertyNames(); names.hasMoreElements(); ) {
      String name = names.nextElement().toString();
      if (isKept(name)) {
        properties.put(name, message.getObjectProperty(name));
      }
    }
    // Not every provider lists these two.
    String group = message.getStringProperty(Headers.GROUP_ID);
    if (group != null) {
      properties.put(Headers.GROUP_ID, group);
    }
    if (message.getObjectProperty(Extras.GROUP_SEQ) instanceof Integer number && number != 0) {
      properties.put(Extras.GROUP_SEQ, number);
    }
    if (message.getJMSMessageID() != null) {
      properties.put(Extras.ORIGINAL_ID, message.getJMSMessageID());
    }
    int mode = message.getJMSDeliveryMode();
    int priority = message.getJMSPriority();
    long expiration = message.getJMSExpiration();
    // The properties of a received message are read-only until they are cleared.
    message.clearProperties();
    for (Map.Entry<String, Object> property : properties.entrySet()) {
      String name = property.getKey();
      String legal = Headers.legalName(name);
      // A sender with another protocol can use names and types that JMS cannot set.
      if (!Extras.trySet(message, name, property.getValue())
          && (properties.containsKey(legal)
              || !Extras.trySet(message, legal, property.getValue()))) {
        Log.debug("the provider refuses a property of a forwarded message");
      }
    }
    long timeToLive = expiration == 0 ? 0 : Math.max(1, expiration - System.currentTimeMillis());
    producer.send(message, mode, priority, timeToLive);
  }

  /** Leaves out what describes the last delivery, or would make the broker delay or drop it. */
  private static boolean isKept(String name) {
    return name.startsWith("JMS")
        ? !name.startsWith("JMSX")
        : name.startsWith("Ordo") || !Headers.isReserved(name);
  }
}
