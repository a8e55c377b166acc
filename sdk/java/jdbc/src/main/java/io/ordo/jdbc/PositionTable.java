package io.ordo.jdbc;

import io.ordo.Position;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Optional;
import java.util.UUID;
import java.util.regex.Pattern;
import javax.sql.DataSource;

/** The table of positions, with one row for each destination. It uses only standard SQL. */
final class PositionTable {
  private static final Pattern NAME = Pattern.compile("[A-Za-z_]\\w*(\\.[A-Za-z_]\\w*){0,2}");
  private static final String WHERE = " WHERE interface_name = ? AND destination = ?";

  /** Ends the wait for a row that a frozen consumer has locked, so that it can be reported. */
  private static final int STATEMENT_SECONDS_MAX = 30;

  record Key(String interfaceName, String destination) {
    Key {
      destination = destination.isEmpty() ? "default" : destination;
    }
  }

  record Row(Position position, long epoch) {}

  private final String name;

  PositionTable(String name) {
    if (!NAME.matcher(name).matches()) {
      throw new IllegalArgumentException(
          "table is \""
              + name
              + "\"; allowed: a name of letters, digits and underscores, optionally with a schema");
    }
    this.name = name;
  }

  void createUnlessPresent(DataSource dataSource) throws SQLException {
    if (isReadable(dataSource)) {
      return;
    }
    String sql =
        """
        CREATE TABLE %s (
          interface_name VARCHAR(255) NOT NULL, destination VARCHAR(255) NOT NULL,
          interface_id VARCHAR(36) NOT NULL, incarnation NUMERIC(10) NOT NULL,
          last_sequence NUMERIC(19) NOT NULL, epoch NUMERIC(19) NOT NULL,
          PRIMARY KEY (interface_name, destination))
        """;
    try (Transaction transaction = new Transaction(dataSource)) {
      update(transaction.connection(), sql.formatted(name));
      transaction.commit();
    } catch (SQLException e) {
      // Another process may have created it at the same time.
      if (!isReadable(dataSource)) {
        throw new SQLException(
            "cannot read or create the table " + name + ": " + e.getMessage(), e.getSQLState(), e);
      }
    }
  }

  Optional<Position> position(DataSource dataSource, Key key) throws SQLException {
    try (Transaction transaction = new Transaction(dataSource)) {
      return read(transaction.connection(), key).map(Row::position);
    }
  }

  boolean delete(DataSource dataSource, Key key) throws SQLException {
    try (Transaction transaction = new Transaction(dataSource)) {
      String sql = "DELETE FROM " + name + WHERE;
      int rows = update(transaction.connection(), sql, key.interfaceName(), key.destination());
      transaction.commit();
      return rows > 0;
    }
  }

  /**
   * Locks a row until the end of the transaction, and returns it. If there is none, it inserts
   * {@code initial}; the primary key then refuses a concurrent transaction.
   */
  Row lock(Connection connection, Key key, Row initial) throws SQLException {
    // Not every database has SELECT FOR UPDATE.
    String lock = "UPDATE " + name + " SET epoch = epoch" + WHERE;
    if (update(connection, lock, key.interfaceName(), key.destination()) > 0) {
      return read(connection, key).orElseThrow();
    }
    String columns = "interface_id, incarnation, last_sequence, epoch, interface_name, destination";
    String insert = "INSERT INTO " + name + " (" + columns + ") VALUES (?, ?, ?, ?, ?, ?)";
    update(connection, insert, values(key, initial));
    return initial;
  }

  /** Replaces a row that this transaction has locked. */
  void write(Connection connection, Key key, Row row) throws SQLException {
    String set = " SET interface_id = ?, incarnation = ?, last_sequence = ?, epoch = ?";
    if (update(connection, "UPDATE " + name + set + WHERE, values(key, row)) != 1) {
      throw new SQLException("the locked row of " + name + " has disappeared");
    }
  }

  private boolean isReadable(DataSource dataSource) {
    try {
      position(dataSource, new Key("-", "-"));
      return true;
    } catch (SQLException e) {
      return false;
    }
  }

  private Optional<Row> read(Connection connection, Key key) throws SQLException {
    String sql = "SELECT interface_id, incarnation, last_sequence, epoch FROM " + name + WHERE;
    try (PreparedStatement statement = connection.prepareStatement(sql)) {
      bind(statement, key.interfaceName(), key.destination());
      try (ResultSet rows = statement.executeQuery()) {
        if (!rows.next()) {
          return Optional.empty();
        }
        UUID id = UUID.fromString(rows.getString(1));
        return Optional.of(
            new Row(new Position(id, rows.getInt(2), rows.getLong(3)), rows.getLong(4)));
      }
    }
  }

  private static Object[] values(Key key, Row row) {
    Position position = row.position();
    return new Object[] {
      position.interfaceId().toString(),
      position.incarnation(),
      position.sequence(),
      row.epoch(),
      key.interfaceName(),
      key.destination()
    };
  }

  private static int update(Connection connection, String sql, Object... values)
      throws SQLException {
    try (PreparedStatement statement = connection.prepareStatement(sql)) {
      bind(statement, values);
      return statement.executeUpdate();
    }
  }

  private static void bind(PreparedStatement statement, Object... values) throws SQLException {
    statement.setQueryTimeout(STATEMENT_SECONDS_MAX);
    for (int i = 0; i < values.length; i++) {
      statement.setObject(i + 1, values[i]);
    }
  }
}
