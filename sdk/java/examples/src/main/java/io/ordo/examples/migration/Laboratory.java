package io.ordo.examples.migration;

import jakarta.jms.JMSException;
import jakarta.jms.Message;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;

/** The receiver: it fails on any message but the next valid order of its interface. */
final class Laboratory {
  /** The system that delivered an order. */
  enum Source {
    OLD,
    ORDO
  }

  private record Order(int number, String text) {}

  private final Map<String, Queue<Order>> expected = new HashMap<>();
  private final Map<String, List<Source>> sources = new HashMap<>();
  private final Set<String> numbered = new HashSet<>();
  private int received;

  /** Announces a valid order, with its number among all orders of the interface. */
  synchronized void expect(String name, int number, String text) {
    expected.computeIfAbsent(name, _ -> new ArrayDeque<>()).add(new Order(number, text));
  }

  /** Demands that the sequences of these interfaces continue from one system to the other. */
  synchronized void requireNumbers(List<String> names) {
    numbered.addAll(names);
  }

  /** Checks a message of the queue "laboratory". Returns false for null. */
  boolean receive(Message message) throws JMSException {
    if (message == null) {
      return false;
    }
    boolean fromOrdo = message.propertyExists("OrdoSequence");
    receive(
        message.getStringProperty("interface"),
        fromOrdo ? Source.ORDO : Source.OLD,
        message.getLongProperty(fromOrdo ? "OrdoSequence" : "sequence"),
        message.getBody(String.class));
    return true;
  }

  synchronized void receive(String name, Source source, long sequence, String text) {
    Order order = expected.containsKey(name) ? expected.get(name).poll() : null;
    String arrival = name + ": sequence " + sequence + " from " + source;
    if (order == null) {
      throw new IllegalStateException(arrival + " arrived, but no order was expected");
    }
    if (!order.text().equals(text)) {
      throw new IllegalStateException(arrival + " arrived in place of order " + order.number());
    }
    if (numbered.contains(name) && sequence != order.number()) {
      throw new IllegalStateException(arrival + " should have the number " + order.number());
    }
    List<Source> path = sources.computeIfAbsent(name, _ -> new ArrayList<>());
    if (path.isEmpty() || path.get(path.size() - 1) != source) {
      path.add(source);
    }
    received++;
  }

  /** Whether the orders of each interface have come from exactly these systems, in turn. */
  synchronized boolean cameFrom(List<String> names, Source... path) {
    return names.stream().allMatch(name -> List.of(path).equals(sources.get(name)));
  }

  synchronized boolean hasEveryOrder() {
    return expected.values().stream().allMatch(Queue::isEmpty);
  }

  synchronized int received() {
    return received;
  }
}
