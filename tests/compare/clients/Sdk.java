// Does with the Java SDK what sdk.py does. Usage: Sdk producer|worker|consumer COUNT

import io.ordo.Consumer;
import io.ordo.Message;
import io.ordo.OrdoClient;
import io.ordo.Outcome;
import io.ordo.Producer;

static final int INTERFACES = 100;
static final String NOTE = "x".repeat(900);

CountDownLatch remaining;

void main(String[] args) throws InterruptedException {
  int count = Integer.parseInt(args[1]);
  remaining = new CountDownLatch(count);
  try (OrdoClient client = OrdoClient.fromEnvironment()) {
    switch (args[0]) {
      case "producer" -> produce(client.producer().start(), count);
      case "worker" -> client.worker().stage("validate", work -> {
        check(work.interfaceName(), work.sequence(), work.key(), work.payload());
        return Outcome.complete();
      }).start();
      default -> consume(client.consumer().start());
    }
    remaining.await();
  }
}

void produce(Producer producer, int count) {
  for (int number = 0; number < count; number++) {
    String name = "in/" + number % INTERFACES;
    long sequence = number / INTERFACES + 1;
    producer
        .sendAsync(name, Message.of(payload(name, sequence)).withKey(key(sequence)))
        .whenComplete((accepted, failure) -> count(failure == null && accepted.sequence() == sequence, sequence));
  }
}

void consume(Consumer consumer) {
  Map<String, Long> delivered = new ConcurrentHashMap<>();
  consumer.ownPrefix("in/", "default", to -> consumer.subscribe(to, delivery -> {
    String name = delivery.interfaceName();
    check(name, delivered.merge(name, 1L, Long::sum), delivery.key(), delivery.payload());
  }));
}

void check(String name, long sequence, byte[] key, byte[] payload) {
  count(Arrays.equals(payload, payload(name, sequence)) && Arrays.equals(key, key(sequence).getBytes()), sequence);
}

void count(boolean isRight, long sequence) {
  // A handler's exception would only cause a retry.
  if (!isRight) {
    System.err.println("message " + sequence + " of an interface is refused, altered or out of order");
    Runtime.getRuntime().halt(1);
  }
  remaining.countDown();
}

String key(long sequence) {
  return "patient-" + sequence % 1000;
}

byte[] payload(String name, long sequence) {
  return ("MSH|^~\\&|HIS|" + name + "|LIS|LAB|20260105080000||ORM^O01|" + sequence + "|P|2.5\r"
      + "PID|1||" + key(sequence) + "||SYNTHETIC^PATIENT\rNTE|1||" + NOTE + "\r").getBytes();
}
