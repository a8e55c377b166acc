package io.ordo.bridge;

import io.ordo.Message;
import io.ordo.bridge.Config.Receive;
import jakarta.jms.JMSException;
import jakarta.jms.TextMessage;
import java.nio.charset.StandardCharsets;
import java.util.UUID;
import java.util.regex.Pattern;

/** A JMS message as an Ordo message, with the interface that it is for. */
record Inbound(String interfaceName, UUID id, Message message, int payloadBytes) {
  private static final Pattern CANONICAL_UUID =
      Pattern.compile("\\p{XDigit}{8}(-\\p{XDigit}{4}){3}-\\p{XDigit}{12}");

  static Inbound of(jakarta.jms.Message jms, Receive route, Config config)
      throws JMSException, UnusableMessageException {
    return of(jms, Bodies.read(jms, route.charset()), route, config);
  }

  static Inbound of(jakarta.jms.Message jms, byte[] payload, Receive route, Config config)
      throws JMSException, UnusableMessageException {
    // Duplicates are compared by payload alone: a broker may add properties when it delivers a
    // message again, and a sender's second try may have a new trace id or time.
    UUID id = readId(jms, route);
    Message message =
        Message.of(payload)
            .withId(id)
            .withHeaders(Headers.read(jms))
            .knownBy(identity(jms, payload, route));
    String group = jms.getStringProperty(Headers.GROUP_ID);
    if (group != null && !group.isEmpty()) {
      message = message.withKey(group);
    }
    return new Inbound(interfaceName(jms, route, config), id, message, payload.length);
  }

  /**
   * Text is compared in the route's charset, so that its stored digest does not depend on MSH-18.
   */
  private static byte[] identity(jakarta.jms.Message jms, byte[] payload, Receive route)
      throws JMSException {
    try {
      return jms instanceof TextMessage text && Bodies.isHl7(text.getText())
          ? Bodies.encode(text.getText(), route.charset())
          : payload;
    } catch (UnusableMessageException e) {
      return payload;
    }
  }

  static UUID messageId(String id) {
    return CANONICAL_UUID.matcher(id).matches()
        ? UUID.fromString(id)
        : UUID.nameUUIDFromBytes(id.getBytes(StandardCharsets.UTF_8));
  }

  private static UUID readId(jakarta.jms.Message jms, Receive route)
      throws JMSException, UnusableMessageException {
    String property = route.idProperty();
    String id = property == null ? jms.getJMSMessageID() : text(jms, property);
    if (id == null && "JMSCorrelationID".equals(property)) {
      String digits = Extras.correlationBytes(jms);
      id = digits == null ? null : "ID:" + digits;
    }
    if (id == null || id.isEmpty()) {
      String source = property == null ? "JMSMessageID" : "property " + property;
      throw new UnusableMessageException("MISSING_ID", "the message has no " + source);
    }
    return messageId(id);
  }

  /** The name that a message gives, which may be invalid or reserved. Null if it gives none. */
  static String givenName(jakarta.jms.Message jms, Receive route) throws JMSException {
    String property = route.interfaceProperty();
    String value = property == null ? null : text(jms, property);
    return value == null || value.isEmpty()
        ? route.interfaceName()
        : route.interfacePrefix() + value;
  }

  private static String interfaceName(jakarta.jms.Message jms, Receive route, Config config)
      throws JMSException, UnusableMessageException {
    String name = givenName(jms, route);
    String problem;
    if (name == null) {
      problem = "is missing";
    } else if (!ConfigReader.ORDO_NAME.matcher(name).matches()) {
      problem = "must give a name of " + ConfigReader.ORDO_NAME_RULE;
    } else if (config.isLock(name)) {
      problem = "names a lock";
    } else if (config.isShadow(name)) {
      problem = "names a shadow interface";
    } else {
      return name;
    }
    throw new UnusableMessageException(
        "INVALID_INTERFACE", "the property " + route.interfaceProperty() + " " + problem);
  }

  /** A property's value as text. Null if it has none that is the same on every delivery. */
  private static String text(jakarta.jms.Message jms, String property) throws JMSException {
    Object value =
        switch (property) {
          case "JMSMessageID" -> jms.getJMSMessageID();
          case "JMSCorrelationID" -> jms.getJMSCorrelationID();
          case "JMSType" -> jms.getJMSType();
          default -> jms.getObjectProperty(property);
        };
    boolean standard =
        value instanceof String || value instanceof Number || value instanceof Boolean;
    return standard ? value.toString() : null;
  }
}
