package io.ordo.bridge;

import io.ordo.Contents;
import io.ordo.bridge.Config.Body;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.Session;
import java.nio.charset.Charset;
import java.util.Map;
import java.util.UUID;

/** Builds the JMS message for a delivery or an assignment. */
final class Outbound {
  private Outbound() {}

  static Message create(Session session, Contents contents, Body body, Charset charset)
      throws JMSException {
    Map<String, String> headers = contents.headers();
    Message message = Bodies.create(session, contents.payload(), headers, body, charset);
    Headers.write(message, headers);
    String key = contents.keyText();
    if (!key.isEmpty()) {
      message.setStringProperty("OrdoKey", key);
    }
    return message;
  }

  static void identify(Message message, String interfaceName, long sequence, UUID messageId)
      throws JMSException {
    message.setStringProperty("OrdoInterface", interfaceName);
    message.setLongProperty("OrdoSequence", sequence);
    message.setStringProperty("OrdoMessageId", messageId.toString());
  }
}
