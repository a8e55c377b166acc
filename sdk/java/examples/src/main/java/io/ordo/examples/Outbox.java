package io.ordo.examples;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;

import io.ordo.Admin;
import io.ordo.Message;
import io.ordo.OrdoClient;
import io.ordo.Producer;
import io.ordo.Reason;
import io.ordo.RefusedException;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.Properties;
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

  static void checkInterface(Connection db, Admin admin, String name) throws SQLException {
    execute(db, "SELECT outbox_check(?, ?)", name, admin.getInterface(name).id());
  }

  static boolean relayNext(Connection db, Producer producer, Admin admin, String name)
      throws SQLException {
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
      checkInterface(db, admin, name);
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

  /**
   * Limits each wait, or a silent connection would stop the relay unnoticed. The URL may override
   * it.
   */
  static Connection connect(String url) throws SQLException {
    Properties seconds = new Properties();
    seconds.setProperty("loginTimeout", "30");
    seconds.setProperty("socketTimeout", "30");
    return DriverManager.getConnection(url, seconds);
  }

  public static void main(String[] args) throws SQLException, InterruptedException {
    String url = requireNonNull(System.getenv("JDBC_URL"), "set JDBC_URL to the database's URL");
    try (Connection db = connect(url);
        OrdoClient client = OrdoClient.fromEnvironment()) {
      Producer producer = client.producer().name("outbox").start();
      Admin admin = client.admin();
      checkInterface(db, admin, "orders");
      while (true) {
        if (!relayNext(db, producer, admin, "orders")) {
          Thread.sleep(100);
        }
      }
    }
  }
}
