package io.ordo.bridge;

import static java.nio.charset.StandardCharsets.UTF_8;

import jakarta.jms.Destination;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.Queue;
import jakarta.jms.Topic;
import java.net.URLDecoder;
import java.net.URLEncoder;
import java.util.Arrays;
import java.util.Enumeration;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.TreeMap;
import java.util.regex.Pattern;

/**
 * The parts of a JMS message that cannot be headers of their own, because a header's value is never
 * empty and its name is not reserved. They share one header: {@code name:type=value&...}.
 */
final class Extras {
  static final String HEADER = "JMSExtras";
  static final String REPLY_TO = "JMSReplyTo";
  static final String GROUP_SEQ = "JMSXGroupSeq";
  static final String ORIGINAL_ID = "OrdoOriginalMessageId";
  static final String QUEUE = "queue:";
  static final String TOPIC = "topic:";

  /** In hexadecimal digits. One that is text is a header of its own. */
  private static final String CORRELATION_BYTES = "JMSCorrelationID";

  private static final int HEADERS_MAX = 64;
  private static final int HEADER_BYTES_MAX = 16 << 10;

  /** Fields that would instruct the broker, and the properties that they are sent as. */
  private static final Map<String, String> FIELDS =
      Map.of(
          "JMSPriority",
          "OrdoPriority",
          "JMSExpiration",
          "OrdoExpiration",
          GROUP_SEQ,
          "OrdoGroupSeq");

  /** JMSX and JMS_ belong to the provider, and some providers treat fields as properties. */
  private static final Pattern CARRIED_NAME =
      Pattern.compile(
          "Ordo\\p{Lu}.*|JMS(?!X|_|(Destination|DeliveryMode|DeliveryTime|Expiration|Priority"
              + "|MessageID|Timestamp|CorrelationID|ReplyTo|Type|Redelivered)$).*");

  /** A sender's property must not pass for one that the bridge sets or reads. */
  private static final Pattern BRIDGE_NAME =
      Pattern.compile(
          "Ordo(Interface|Sequence|Incarnation|Origin|MessageId|Key|Stage|IdempotencyKey|SkipReason"
              + "|DeadLetter|Outcome|Reason|Priority|Expiration|GroupSeq|ReplyTo|Error|ErrorText|Route)");

  private Extras() {}

  /** Adds what fits Ordo's limits beside the other headers, so that it causes no refusal. */
  static void add(Message message, Map<String, String> headers) throws JMSException {
    Map<String, Object> extras = of(message);
    if (extras.isEmpty()) {
      return;
    }
    int room = headers.size() < HEADERS_MAX ? HEADER_BYTES_MAX - HEADER.length() : 0;
    for (Map.Entry<String, String> header : headers.entrySet()) {
      room -= header.getKey().getBytes(UTF_8).length + header.getValue().getBytes(UTF_8).length;
    }
    StringBuilder text = new StringBuilder();
    for (Map.Entry<String, Object> extra : extras.entrySet()) {
      String type = Headers.typeName(extra.getValue());
      String entry =
          (text.isEmpty() ? "" : "&")
              + URLEncoder.encode(extra.getKey(), UTF_8)
              + (type == null ? "" : ":" + type)
              + "="
              + URLEncoder.encode(extra.getValue().toString(), UTF_8);
      if (text.length() + entry.length() <= room) {
        text.append(entry);
      }
    }
    if (!text.isEmpty()) {
      headers.put(HEADER, text.toString());
    }
  }

  /** Any producer can set the header, so entries that make no sense are left out. */
  static Map<String, Object> parse(Map<String, String> headers) {
    String text = headers.get(HEADER);
    Map<String, Object> extras = new LinkedHashMap<>();
    if (text == null) {
      return extras;
    }
    for (String entry : text.split("&", -1)) {
      String[] sides = entry.split("=", 2);
      String[] name = sides[0].split(":", 2);
      try {
        if (sides.length == 2) {
          extras.put(
              URLDecoder.decode(name[0], UTF_8),
              Headers.typed(URLDecoder.decode(sides[1], UTF_8), name.length == 2 ? name[1] : null));
        }
      } catch (IllegalArgumentException e) {
        Log.debug("an entry of " + HEADER + " is not URL-encoded");
      }
    }
    return extras;
  }

  /** Sets the extras that are properties. One that a header has already set stays. */
  static void write(Message message, Map<String, String> headers) throws JMSException {
    for (Map.Entry<String, Object> extra : parse(headers).entrySet()) {
      String name = extra.getKey();
      Object value = extra.getValue();
      String legal = Headers.legalName(name);
      if (FIELDS.containsKey(name)) {
        message.setObjectProperty(FIELDS.get(name), value);
      } else if (name.equals(CORRELATION_BYTES)) {
        setCorrelationBytes(message, value.toString());
      } else if (CARRIED_NAME.matcher(name).matches()) {
        boolean keepsName = legal.equals("h_" + name) && !BRIDGE_NAME.matcher(name).matches();
        if (!keepsName || !trySet(message, name, value)) {
          setIfAbsent(message, legal, value);
        }
      } else if ("".equals(value)) {
        setIfAbsent(message, legal, value);
      }
    }
  }

  private static Map<String, Object> of(Message message) throws JMSException {
    Map<String, Object> extras = new LinkedHashMap<>();
    Destination replyTo = message.getJMSReplyTo();
    if (replyTo instanceof Queue queue) {
      extras.put(REPLY_TO, QUEUE + queue.getQueueName());
    } else if (replyTo instanceof Topic topic) {
      extras.put(REPLY_TO, TOPIC + topic.getTopicName());
    }
    if (message.getJMSPriority() != Message.DEFAULT_PRIORITY) {
      extras.put("JMSPriority", message.getJMSPriority());
    }
    if (message.getJMSExpiration() != 0) {
      extras.put("JMSExpiration", message.getJMSExpiration());
    }
    if (message.getObjectProperty(GROUP_SEQ) instanceof Integer sequence && sequence != 0) {
      extras.put(GROUP_SEQ, sequence);
    }
    Map<String, Object> properties = new TreeMap<>();
    for (Enumeration<?> names = message.getPropertyNames(); names.hasMoreElements(); ) {
      String name = names.nextElement().toString();
      boolean reserved = Headers.isReserved(name);
      if (!name.isEmpty() && (!reserved || CARRIED_NAME.matcher(name).matches())) {
        Object value = message.getObjectProperty(name);
        boolean standard =
            value instanceof String || (value != null && Headers.typeName(value) != null);
        if (reserved ? standard : "".equals(value)) {
          properties.put(name, value);
        }
      }
    }
    extras.putAll(properties);
    String correlationBytes = correlationBytes(message);
    if (correlationBytes != null) {
      extras.put(CORRELATION_BYTES, correlationBytes);
    }
    // A message that a bridge has forwarded or refused before already has its first id.
    if (message.getJMSMessageID() != null) {
      extras.putIfAbsent(ORIGINAL_ID, message.getJMSMessageID());
    }
    return extras;
  }

  /** In hexadecimal digits, the correlation id that the provider gives only as bytes, or null. */
  static String correlationBytes(Message message) throws JMSException {
    if (message.getJMSCorrelationID() != null) {
      return null;
    }
    try {
      byte[] id = message.getJMSCorrelationIDAsBytes();
      return id == null || id.length == 0 ? null : HexFormat.of().formatHex(id);
    } catch (JMSException | RuntimeException e) {
      // JMS does not require providers to have such ids.
      return null;
    }
  }

  /** A provider that refuses or alters the bytes gets them as text. */
  private static void setCorrelationBytes(Message message, String digits) throws JMSException {
    if (digits.isEmpty()
        || digits.length() % 2 != 0
        || !digits.chars().allMatch(HexFormat::isHexDigit)) {
      return;
    }
    byte[] id = HexFormat.of().parseHex(digits);
    try {
      message.setJMSCorrelationIDAsBytes(id);
      if (Arrays.equals(id, message.getJMSCorrelationIDAsBytes())) {
        return;
      }
    } catch (JMSException | RuntimeException e) {
      Log.debug("the provider refuses a correlation id of bytes");
    }
    message.setJMSCorrelationID("ID:" + digits);
  }

  /** False if the provider reserves the name. */
  static boolean trySet(Message message, String name, Object value) {
    try {
      message.setObjectProperty(name, value);
      return true;
    } catch (JMSException | RuntimeException e) {
      return false;
    }
  }

  private static void setIfAbsent(Message message, String name, Object value) throws JMSException {
    if (!message.propertyExists(name)) {
      message.setObjectProperty(name, value);
    }
  }
}
