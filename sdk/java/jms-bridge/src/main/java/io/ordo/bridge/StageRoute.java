package io.ordo.bridge;

import io.ordo.Assignment;
import io.ordo.OrdoClient;
import io.ordo.Outcome;
import io.ordo.Worker;
import io.ordo.bridge.Config.OnTimeout;
import io.ordo.bridge.Config.Stage;
import io.ordo.bridge.OpenRequests.Request;
import io.ordo.bridge.RouteStatus.Counter;
import jakarta.jms.DeliveryMode;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Queue;
import jakarta.jms.Session;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.TimeUnit;

/**
 * A stage by request and reply. One thread sends the requests, and the route's thread receives the
 * replies. Ordo keeps the messages and assigns them again, so requests are not persistent.
 */
final class StageRoute implements RouteWork {
  private static final int TRANSACTION_REQUESTS_MAX = 64;

  private final Config config;
  private final Stage route;
  private final OrdoClient client;
  private final RouteStatus status;
  private final OpenRequests requests = new OpenRequests();
  private final BlockingQueue<Request> unsent;
  private final Outcome brokerUnavailable;

  StageRoute(Config config, Stage route, OrdoClient client, RouteStatus status) {
    this.config = config;
    this.route = route;
    this.client = client;
    this.status = status;
    unsent = new ArrayBlockingQueue<>(2 * route.concurrency());
    brokerUnavailable =
        Outcome.unavailable(
            Replies.UNAVAILABLE_PAUSE, "the JMS queue " + route.queue() + " cannot be reached");
  }

  @Override
  public void run(Activation activation) throws JMSException, RouteException, InterruptedException {
    Session session = activation.plainSession();
    Queue replyQueue =
        route.replyQueue() == null
            ? session.createTemporaryQueue()
            : activation.queue(session, route.replyQueue());
    MessageConsumer replies = session.createConsumer(replyQueue);
    Session sending = activation.transactedSession();
    MessageProducer producer = sending.createProducer(activation.queue(sending, route.queue()));
    producer.setDeliveryMode(DeliveryMode.NON_PERSISTENT);
    producer.setTimeToLive(route.timeout().toMillis());
    background("requests", () -> sendRequests(activation, sending, producer, replyQueue));
    activation.beforeClose(() -> requests.close(brokerUnavailable));
    try (Worker worker = startWorker()) {
      try {
        receiveReplies(activation, replies, worker);
      } finally {
        requests.close(brokerUnavailable);
      }
    }
  }

  private Worker startWorker() {
    return client
        .worker()
        .name("jms-bridge " + route.name())
        .stageAsync(route.stage(), this::request)
        .interfacePrefix(route.interfacePrefix())
        .concurrency(route.concurrency())
        .extendMax(route.timeout().plusMinutes(1))
        .drainTimeout(config.timing().shutdown().plusSeconds(1))
        .start();
  }

  private CompletionStage<Outcome> request(Assignment assignment) {
    Request request = requests.open(assignment, System.nanoTime());
    // The queue is full only if the broker has blocked the sender for longer than the timeout.
    if (!unsent.offer(request)) {
      requests.finish(request, brokerUnavailable);
    }
    return request.outcome;
  }

  private void receiveReplies(Activation activation, MessageConsumer replies, Worker worker)
      throws JMSException, RouteException, InterruptedException {
    boolean draining = false;
    long healthyAt = System.nanoTime();
    // Each call of whenEnded() leaves a dependent future behind until the worker ends.
    var ended = worker.whenEnded();
    while (!ended.isDone()) {
      activation.check();
      if (activation.isStopping() && !draining) {
        draining = true;
        background("drain", worker::close);
      }
      Message reply = replies.receive(Activation.POLL_MS);
      if (reply != null) {
        handle(reply);
      }
      long now = System.nanoTime();
      long before = now - route.timeout().toNanos();
      status.add(Counter.TIMEOUTS, requests.expire(before, this::timedOut, brokerUnavailable));
      if (worker.health().isHealthy()) {
        healthyAt = now;
        status.setActive();
      } else if (now - healthyAt > RouteRunner.GRACE.toNanos()) {
        RouteRunner.unreachable(worker.health()).ifPresent(status::setBlocked);
      }
    }
    // Throws the worker's failure, if that is why it ended.
    worker.await();
  }

  /**
   * An application is silent both while it is down and after an exception. By default that counts
   * an attempt only if Ordo can tell the two apart.
   */
  private Outcome timedOut(Assignment work) {
    String silence =
        "no reply from the JMS queue %s in %d ms"
            .formatted(route.queue(), route.timeout().toMillis());
    boolean counts =
        route.onTimeout() == null ? work.needsEvidence() : route.onTimeout() == OnTimeout.RETRY;
    return counts
        ? Outcome.retry(silence)
        : Outcome.unavailable(Replies.UNAVAILABLE_PAUSE, silence);
  }

  private void handle(Message reply) throws JMSException {
    Request request = requests.find(reply.getJMSCorrelationID());
    if (request == null) {
      status.add(Counter.LATE_REPLIES, 1);
    } else {
      requests.finish(request, Replies.outcome(reply, request.assignment.headers(), route));
      status.add(Counter.MESSAGES, 1);
    }
  }

  /** The transaction keeps a reply from arriving before its request's message id is known. */
  private void sendRequests(
      Activation activation, Session session, MessageProducer producer, Queue replyQueue) {
    try {
      while (!activation.hasEnded()) {
        Request first = unsent.poll(Activation.POLL_MS, TimeUnit.MILLISECONDS);
        if (first == null) {
          continue;
        }
        List<Request> batch = new ArrayList<>(List.of(first));
        unsent.drainTo(batch, TRANSACTION_REQUESTS_MAX - 1);
        for (Request request : batch) {
          if (!request.outcome.isDone()) {
            Message message = toMessage(session, request, replyQueue);
            producer.send(message);
            requests.sent(request, message.getJMSMessageID());
          }
        }
        session.commit();
        batch.forEach(request -> request.committed = true);
        status.add(Counter.TRANSACTIONS, 1);
      }
    } catch (JMSException | InterruptedException | RuntimeException e) {
      var _ = activation.fail("cannot send to " + route.queue(), e);
    }
  }

  private Message toMessage(Session session, Request request, Queue replyQueue)
      throws JMSException {
    Assignment work = request.assignment;
    Message message = Outbound.create(session, work, route.body(), route.charset());
    Outbound.identify(message, work.interfaceName(), work.sequence(), work.messageId());
    message.setLongProperty("OrdoOrigin", work.origin());
    message.setStringProperty("OrdoStage", work.stage());
    message.setStringProperty("OrdoIdempotencyKey", work.idempotencyKey().toString());
    message.setJMSCorrelationID(request.correlationId);
    message.setJMSReplyTo(replyQueue);
    return message;
  }

  private void background(String job, Runnable work) {
    Thread thread = new Thread(work, "ordo-bridge-" + route.name() + "-" + job);
    thread.setDaemon(true);
    thread.start();
  }
}
