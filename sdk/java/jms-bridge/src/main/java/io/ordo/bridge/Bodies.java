package io.ordo.bridge;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNullElse;

import io.ordo.PayloadTextException;
import io.ordo.Payloads;
import io.ordo.bridge.Config.Body;
import jakarta.jms.BytesMessage;
import jakarta.jms.JMSException;
import jakarta.jms.MapMessage;
import jakarta.jms.Message;
import jakarta.jms.ObjectMessage;
import jakarta.jms.Session;
import jakarta.jms.StreamMessage;
import jakarta.jms.TextMessage;
import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.Charset;
import java.util.Map;

/**
 * Converts between JMS bodies and payloads, without ever replacing a character. HL7 text is in the
 * set that its MSH-18 names. Each {@code charset} is the route's setting, and null if it has none.
 */
final class Bodies {
  static final int PAYLOAD_BYTES_MAX = 16 << 20;
  static final String ENCODING = "ENCODING";

  private Bodies() {}

  /** Whether the message has none of the five standard types of body. */
  static boolean isPlain(Message message) {
    return !(message instanceof TextMessage
        || message instanceof BytesMessage
        || message instanceof ObjectMessage
        || message instanceof MapMessage
        || message instanceof StreamMessage);
  }

  /** The body of a text or bytes message. Other bodies are not read, and so not deserialized. */
  static byte[] read(Message message, Charset charset)
      throws JMSException, UnusableMessageException {
    if (message instanceof TextMessage text) {
      String body = text.getText();
      return isHl7(body) ? encodeHl7(body, charset) : encode(body, charset);
    }
    if (message instanceof BytesMessage bytes) {
      checkSize(bytes.getBodyLength());
      byte[] payload = new byte[(int) bytes.getBodyLength()];
      if (payload.length > 0 && bytes.readBytes(payload) != payload.length) {
        throw new JMSException("the provider returned only a part of a message's body");
      }
      return payload;
    }
    throw new UnusableMessageException(
        "UNSUPPORTED_BODY",
        "the message is " + kind(message) + "; only TextMessage and BytesMessage are supported");
  }

  /** Whether a text message's body, which may be null, is HL7. */
  static boolean isHl7(String text) {
    return text != null && Payloads.isHl7(text);
  }

  /** A text message if the setting or the headers ask for one and the payload is valid text. */
  static Message create(
      Session session, byte[] payload, Map<String, String> headers, Body body, Charset charset)
      throws JMSException {
    boolean wasBytes = Headers.BYTES.equals(headers.get(Headers.BODY));
    boolean asText = body == Body.TEXT || (body == Body.AUTO && !wasBytes);
    String text = asText ? text(payload, headers, requireNonNullElse(charset, UTF_8)) : null;
    if (text != null) {
      return session.createTextMessage(text);
    }
    BytesMessage message = session.createBytesMessage();
    message.writeBytes(payload);
    return message;
  }

  private static String kind(Message message) {
    if (message instanceof ObjectMessage) {
      return "an ObjectMessage";
    }
    if (message instanceof MapMessage) {
      return "a MapMessage";
    }
    return message instanceof StreamMessage ? "a StreamMessage" : "without a standard body";
  }

  private static byte[] encodeHl7(String text, Charset charset) throws UnusableMessageException {
    try {
      byte[] payload = Payloads.encodeHl7(text, requireNonNullElse(charset, UTF_8));
      checkSize(payload.length);
      return payload;
    } catch (PayloadTextException e) {
      throw new UnusableMessageException(ENCODING, e.getMessage());
    }
  }

  /** Encodes text in the route's charset, whatever its MSH-18 says. */
  static byte[] encode(String text, Charset setting) throws UnusableMessageException {
    Charset charset = requireNonNullElse(setting, UTF_8);
    try {
      ByteBuffer bytes = charset.newEncoder().encode(CharBuffer.wrap(chars(text)));
      checkSize(bytes.limit());
      byte[] payload = new byte[bytes.limit()];
      bytes.get(payload);
      return payload;
    } catch (CharacterCodingException e) {
      throw new UnusableMessageException(
          ENCODING, "the text has a character that " + charset + " cannot represent");
    }
  }

  /** Encoders are several times faster on an array than on a string. */
  private static char[] chars(String text) {
    return text == null ? new char[0] : text.toCharArray();
  }

  /** Null if the payload is no valid text. */
  private static String text(byte[] payload, Map<String, String> headers, Charset charset) {
    String inRouteCharset = decode(payload, charset);
    if ((Headers.isUnmarked(headers) && inRouteCharset != null) || !Payloads.isHl7(payload)) {
      return inRouteCharset;
    }
    try {
      return Payloads.decodeHl7(payload, charset);
    } catch (PayloadTextException e) {
      return inRouteCharset;
    }
  }

  /** Null if the payload is not valid in the character set. */
  private static String decode(byte[] payload, Charset charset) {
    try {
      return charset.newDecoder().decode(ByteBuffer.wrap(payload)).toString();
    } catch (CharacterCodingException e) {
      return null;
    }
  }

  private static void checkSize(long bytes) throws UnusableMessageException {
    if (bytes > PAYLOAD_BYTES_MAX) {
      throw new UnusableMessageException(
          "TOO_LARGE", "the body has " + bytes + " bytes; the limit is " + PAYLOAD_BYTES_MAX);
    }
  }
}
