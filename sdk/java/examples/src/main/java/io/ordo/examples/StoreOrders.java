package io.ordo.examples;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.ordo.Consumer;
import io.ordo.Delivery;
import io.ordo.OrdoClient;
import io.ordo.jdbc.JdbcReceiver;
import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.h2.jdbcx.JdbcConnectionPool;

/** Inserts each message of "orders" exactly once into the database orders.mv.db, until Ctrl-C. */
public final class StoreOrders {
  // The receiver commits this together with the delivery's position.
  static void insert(Connection connection, Delivery delivery) throws SQLException {
    try (var insert = connection.prepareStatement("INSERT INTO orders (body) VALUES (?)")) {
      insert.setString(1, delivery.decode(UTF_8));
      insert.executeUpdate();
    }
  }

  public static void main(String[] args) throws Exception {
    try (OrdoClient client = OrdoClient.fromEnvironment()) {
      Consumer consumer = client.consumer().start();
      JdbcReceiver.create(database()).subscribe(consumer, "orders", StoreOrders::insert);
      consumer.run();
    }
  }

  static DataSource database() throws SQLException {
    // By default H2 writes commits late, and closes while the consumer still needs it.
    String url = "jdbc:h2:./orders;WRITE_DELAY=0;DB_CLOSE_ON_EXIT=FALSE";
    DataSource database = JdbcConnectionPool.create(url, "", "");
    try (var connection = database.getConnection();
        var statement = connection.createStatement()) {
      statement.execute("CREATE TABLE IF NOT EXISTS orders (id SERIAL, body TEXT)");
    }
    return database;
  }
}
