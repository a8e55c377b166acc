package io.ordo.bridge;

import jakarta.jms.BytesMessage;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import java.util.Enumeration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.SortedMap;
import java.util.StringJoiner;
import java.util.TreeMap;
import java.util.TreeSet;

/** Converts between JMS properties and Ordo headers. */
final class Headers {
  static final String GROUP_ID = "JMSXGroupID";

  /** The header that says what type of body a message arrived with, and its values. */
  static final String BODY = "JMSBody";

  static final String BYTES = "bytes";
  static final String TEXT = "text";

  private static final String CORRELATION_ID = "JMSCorrelationID";
  private static final String TYPE = "JMSType";
  private static final String PROPERTY_TYPES = "JMSPropertyTypes";
  private static final Set<String> SPECIAL =
      Set.of(BODY, CORRELATION_ID, TYPE, PROPERTY_TYPES, Extras.HEADER);

  /**
   * Properties of JMS, the bridge and the brokers. Coming in, they can differ between deliveries of
   * one message, which Ordo would refuse as a conflict. Going out, they would instruct the broker,
   * for example to delay or drop the message.
   */
  private static final List<String> RESERVED_PREFIXES =
      List.of("JMS", "_AMQ", "__AMQ", "AMQ_", "_HQ", "__HDR_", "scheduledJobId");

  private static final Set<String> SELECTOR_WORDS =
      Set.of("NULL", "TRUE", "FALSE", "NOT", "AND", "OR", "BETWEEN", "LIKE", "IN", "IS", "ESCAPE");

  private static final Map<Class<?>, String> TYPE_NAMES =
      Map.of(
          Boolean.class, "boolean",
          Byte.class, "byte",
          Short.class, "short",
          Integer.class, "int",
          Long.class, "long",
          Float.class, "float",
          Double.class, "double");

  private Headers() {}

  /** The headers for a message: the same, in the same order, each time that it is delivered. */
  static SortedMap<String, String> read(Message message) throws JMSException {
    SortedMap<String, String> headers = new TreeMap<>();
    StringJoiner types = new StringJoiner(",");
    for (Map.Entry<String, Object> property : properties(message).entrySet()) {
      headers.put(property.getKey(), property.getValue().toString());
      String type = TYPE_NAMES.get(property.getValue().getClass());
      if (type != null) {
        types.add(property.getKey() + ":" + type);
      }
    }
    putIfSet(headers, PROPERTY_TYPES, types.toString());
    putIfSet(headers, CORRELATION_ID, message.getJMSCorrelationID());
    putIfSet(headers, TYPE, message.getJMSType());
    headers.put(BODY, message instanceof BytesMessage ? BYTES : TEXT);
    Extras.add(message, headers);
    if (!headers.containsKey(Extras.HEADER)) {
      // Text needs no mark then, and there may be no room for one.
      headers.remove(BODY, TEXT);
    }
    return headers;
  }

  /**
   * Whether a bridge before 0.9.0 has stored a TextMessage, and so in its route's charset whatever
   * MSH-18 says.
   */
  static boolean isUnmarked(Map<String, String> headers) {
    return headers.containsKey(Extras.HEADER) && !headers.containsKey(BODY);
  }

  /** The application's properties that have one of the standard types. */
  static SortedMap<String, Object> properties(Message message) throws JMSException {
    SortedMap<String, Object> properties = new TreeMap<>();
    for (Enumeration<?> names = message.getPropertyNames(); names.hasMoreElements(); ) {
      String name = names.nextElement().toString();
      Object value = name.isEmpty() || isReserved(name) ? null : message.getObjectProperty(name);
      if (value instanceof String || (value != null && TYPE_NAMES.containsKey(value.getClass()))) {
        properties.put(name, value);
      }
    }
    return properties;
  }

  static void write(Message message, Map<String, String> headers) throws JMSException {
    if (headers.isEmpty()) {
      return;
    }
    Map<String, String> types = new HashMap<>();
    for (String entry : headers.getOrDefault(PROPERTY_TYPES, "").split(",", -1)) {
      int colon = entry.lastIndexOf(':');
      if (colon > 0) {
        types.put(entry.substring(0, colon), entry.substring(colon + 1));
      }
    }
    for (Map.Entry<String, String> names : propertyNames(headers.keySet()).entrySet()) {
      String header = names.getValue();
      message.setObjectProperty(names.getKey(), typed(headers.get(header), types.get(header)));
    }
    Extras.write(message, headers);
    String correlationId = headers.get(CORRELATION_ID);
    if (correlationId != null) {
      message.setJMSCorrelationID(correlationId);
    }
    if (headers.containsKey(TYPE)) {
      message.setJMSType(headers.get(TYPE));
    }
  }

  /** Maps a distinct, legal property name to each header. A name that is legal stays as it is. */
  static Map<String, String> propertyNames(Set<String> headerNames) {
    Map<String, String> names = new HashMap<>();
    Set<String> illegal = new TreeSet<>();
    for (String header : headerNames) {
      if (legalName(header).equals(header)) {
        names.put(header, header);
      } else if (!SPECIAL.contains(header)) {
        illegal.add(header);
      }
    }
    for (String header : illegal) {
      String name = legalName(header);
      while (names.putIfAbsent(name, header) != null) {
        name += "_";
      }
    }
    return names;
  }

  /** Null for a string, and for a type that JMS does not allow in a property. */
  static String typeName(Object value) {
    return TYPE_NAMES.get(value.getClass());
  }

  static String legalName(String header) {
    char[] chars = header.toCharArray();
    for (int i = 0; i < chars.length; i++) {
      if (!Character.isJavaIdentifierPart(chars[i]) || Character.isIdentifierIgnorable(chars[i])) {
        chars[i] = '_';
      }
    }
    String name = new String(chars);
    boolean legal =
        chars.length > 0
            && Character.isJavaIdentifierStart(chars[0])
            && !isReserved(name)
            && !SELECTOR_WORDS.contains(name.toUpperCase(Locale.ROOT));
    return legal ? name : "h_" + name;
  }

  static boolean isReserved(String name) {
    for (String prefix : RESERVED_PREFIXES) {
      if (name.startsWith(prefix)) {
        return true;
      }
    }
    return name.length() > 4 && name.startsWith("Ordo") && Character.isUpperCase(name.charAt(4));
  }

  /** The value in its original type, or as a string if a stage has made it something else. */
  static Object typed(String value, String type) {
    if (type == null) {
      return value;
    }
    try {
      Object typed =
          switch (type) {
            case "boolean" -> Boolean.valueOf(value);
            case "byte" -> Byte.valueOf(value);
            case "short" -> Short.valueOf(value);
            case "int" -> Integer.valueOf(value);
            case "long" -> Long.valueOf(value);
            case "float" -> Float.valueOf(value);
            case "double" -> Double.valueOf(value);
            default -> value;
          };
      return typed instanceof Boolean && !typed.toString().equals(value) ? value : typed;
    } catch (NumberFormatException e) {
      return value;
    }
  }

  private static void putIfSet(Map<String, String> headers, String name, String value) {
    if (value != null && !value.isEmpty()) {
      headers.put(name, value);
    }
  }
}
