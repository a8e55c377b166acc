package io.ordo.bridge.tests;

import static io.ordo.bridge.tests.support.Broker.property;

import io.ordo.bridge.tests.support.Broker;
import java.util.Map;
import javax.jms.Connection;
import javax.jms.JMSException;
import javax.jms.Message;
import javax.jms.MessageConsumer;
import javax.jms.MessageProducer;
import javax.jms.Session;
import javax.jms.TextMessage;

/** An ordinary JMS service that answers the requests of a queue, and knows nothing of Ordo. */
final class Responder implements AutoCloseable {
  private final Broker broker;
  private final Connection connection;
  private final Session session;
  private final MessageConsumer requests;
  private final MessageProducer replies;

  Responder(Broker broker, String queue) throws JMSException {
    this.broker = broker;
    connection = broker.connect();
    session = connection.createSession(false, Session.AUTO_ACKNOWLEDGE);
    requests = session.createConsumer(session.createQueue(queue));
    replies = session.createProducer(null);
  }

  TextMessage take() throws Exception {
    return (TextMessage) broker.next(requests, "a request");
  }

  /** Answers every request from now on, in the background. */
  void answerAll(String text) throws JMSException {
    answerAllBut(null, text, Map.of());
  }

  /** Like {@link #answerAll}, but ignores the requests with one body. */
  void answerAllBut(String ignored, String text, Map<String, String> properties)
      throws JMSException {
    requests.setMessageListener(request -> {
      try {
        if (!((TextMessage) request).getText().equals(ignored)) {
          reply(request, text, properties);
        }
      } catch (JMSException e) {
        throw new IllegalStateException(e);
      }
    });
  }

  /** Replies with the request's correlation id. */
  void reply(Message request, String text, Map<String, String> properties) throws JMSException {
    reply(request, request.getJMSCorrelationID(), text, properties);
  }

  void reply(Message request, String correlationId, String text, Map<String, String> properties)
      throws JMSException {
    Message reply = session.createTextMessage(text);
    reply.setJMSCorrelationID(correlationId);
    for (var property : properties.entrySet()) {
      reply.setStringProperty(property.getKey(), property.getValue());
    }
    replies.send(request.getJMSReplyTo(), reply);
  }

  @Override
  public void close() throws JMSException {
    connection.close();
  }
}
