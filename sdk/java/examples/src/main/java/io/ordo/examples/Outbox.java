package io.ordo.examples;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;

import io.ordo.Message;
import io.ordo.OrdoClient;
import io.ordo.Producer;
import io.ordo.Reason;
import io.ordo.RefusedException;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.UUID;

/**
 * Relays the outbox of the PostgreSQL database in JDBC_URL. Its tables are in
 * docs/guides/outbox.md.
 */
public final class Outbox {
  private record Row(long version, long number, Message message) {}

  static void placeOrder(Connection db, String customer, String item) throws SQLException {
    db.setAutoCommit(false);
    try {
      execute(db, "INSERT INTO orders (customer, item) VALUES (?, ?)", customer, item);
      execute(db, "SELECT outbox_add('orders', ?, ?)", customer, item.getBytes(UTF_8));
      db.commit();
    } catch (SQLException | RuntimeException e) {
      db.rollback();
      throw e;
    }
  }

  static boolean relayNext(Connection db, Producer producer, String name) throws SQLException {
    Row row = next(db, name);
    if (row == null) {
      return false;
    }
    long sent = row.number();
    try {
      producer.send(name, row.message().numbered(row.number()));
    } catch (RefusedException e) {
      if (e.reason() != Reason.PRODUCER_GAP) {
        Row now = next(db, name);
        if (now == null || now.version() != row.version()) {
          return true; // Another relay is ahead.
        }
        throw new IllegalStateException(
            "row %d of %s was refused, and later rows wait".formatted(row.number(), name), e);
      }
      // Ordo was restored, and lacks earlier rows.
      sent = e.expectedProducerSequence().orElseThrow() - 1;
    }
    execute(db, "SELECT outbox_move(?, ?, ?)", name, row.version(), sent);
    return true;
  }

  private static Row next(Connection db, String name) throws SQLException {
    try (var statement = db.prepareStatement("SELECT * FROM outbox_next(?)")) {
      statement.setString(1, name);
      try (var row = statement.executeQuery()) {
        if (!row.next()) {
          return null;
        }
        Message message =
            Message.of(row.getBytes("payload"))
                .withId(row.getObject("id", UUID.class))
                .withKey(row.getString("key"));
        return new Row(row.getLong("version"), row.getLong("number"), message);
      }
    }
  }

  static void execute(Connection db, String sql, Object... values) throws SQLException {
    try (var statement = db.prepareStatement(sql)) {
      for (int i = 0; i < values.length; i++) {
        statement.setObject(i + 1, values[i]);
      }
      statement.execute();
    }
  }

  public static void main(String[] args) throws SQLException, InterruptedException {
    String url = requireNonNull(System.getenv("JDBC_URL"), "set JDBC_URL to the database's URL");
    try (Connection db = DriverManager.getConnection(url);
        OrdoClient client = OrdoClient.fromEnvironment()) {
      Producer producer = client.producer().name("outbox").start();
      while (true) {
        if (!relayNext(db, producer, "orders")) {
          Thread.sleep(100);
        }
      }
    }
  }
}
