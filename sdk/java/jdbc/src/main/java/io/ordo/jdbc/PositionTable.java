package io.ordo.jdbc;

import io.ordo.OutageRule;
import io.ordo.Position;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** The table of positions, with one row for each destination. */
final class PositionTable {
  private static final Pattern NAME = Pattern.compile("[A-Za-z_]\\w*(\\.[A-Za-z_]\\w*){0,2}");
  private static final String WHERE = " WHERE interface_name = ? AND destination = ?";

  /** SQLSTATEs of a wrong login, database, schema or table. */
  private static final Pattern MISTAKE = Pattern.compile("(28|3D|3F|42).*");

  record Key(String interfaceName, String destination) {
    Key {
      destination = destination.isEmpty() ? "default" : destination;
    }
  }

  record Row(Position position, long epoch) {}

  private final String name;
  private volatile boolean prepared;
  private volatile boolean isPostgres;

  PositionTable(String name) {
    if (!NAME.matcher(name).matches()) {
      throw new IllegalArgumentException(
          "table is \""
              + name
              + "\"; allowed: a name of letters, digits and underscores, optionally with a schema");
    }
    this.name = name;
  }

  /** Returns true for an error that waiting may mend, unlike a mistake in the configuration. */
  static boolean isPassing(SQLException error) {
    return OutageRule.standard().isOutage(error)
        && !MISTAKE.matcher(String.valueOf(error.getSQLState())).matches();
  }

  /** Examines the database and creates the table, until that has succeeded once. */
  void prepare(Database database) throws SQLException {
    if (prepared) {
      return;
    }
    try (Transaction transaction = new Transaction(database)) {
      isPostgres = PostgresSessions.areSupported(transaction);
    }
    createUnlessPresent(database);
    prepared = true;
  }

  private void createUnlessPresent(Database database) throws SQLException {
    if (isReadable(database)) {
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
    try (Transaction transaction = new Transaction(database)) {
      transaction.execute(sql.formatted(name));
      transaction.commit();
    } catch (SQLException e) {
      // Another process may have created it at the same time.
      if (!isReadable(database)) {
        throw new SQLException(
            "cannot read or create the table " + name + ": " + e.getMessage(), e.getSQLState(), e);
      }
    }
  }

  Optional<Position> position(Database database, Key key) throws SQLException {
    prepare(database);
    try (Transaction transaction = new Transaction(database)) {
      return read(transaction, key).map(Row::position);
    }
  }

  /** Leaves out the rows with sequence 0, which {@link #lock} has inserted only to lock them. */
  Map<String, Position> positions(Database database, String destination, List<String> names)
      throws SQLException {
    prepare(database);
    String sql =
        """
        SELECT interface_id, incarnation, last_sequence, interface_name FROM %s
        WHERE last_sequence > 0 AND destination = ? AND interface_name IN (%s)
        """
            .formatted(name, String.join(", ", Collections.nCopies(names.size(), "?")));
    Object[] values = Stream.concat(Stream.of(destination), names.stream()).toArray();
    try (Transaction transaction = new Transaction(database)) {
      return transaction.run(sql, PositionTable::positionsOf, values);
    }
  }

  boolean delete(Database database, Key key) throws SQLException {
    prepare(database);
    try (Transaction transaction = new Transaction(database)) {
      String sql = "DELETE FROM " + name + WHERE;
      int rows = transaction.execute(sql, key.interfaceName(), key.destination());
      transaction.commit();
      return rows > 0;
    }
  }

  /**
   * Locks a row until the end of the transaction, and returns it. If there is none, it inserts
   * {@code initial}; the primary key then refuses a concurrent transaction.
   */
  Row lock(Transaction transaction, Key key, Row initial) throws SQLException {
    if (isPostgres) {
      PostgresSessions.begin(transaction, markOf(key, initial.position()));
    }
    // Not every database has SELECT FOR UPDATE.
    String lock = "UPDATE " + name + " SET epoch = epoch" + WHERE;
    if (transaction.execute(lock, key.interfaceName(), key.destination()) > 0) {
      return read(transaction, key).orElseThrow();
    }
    String columns = "interface_id, incarnation, last_sequence, epoch, interface_name, destination";
    String insert = "INSERT INTO " + name + " (" + columns + ") VALUES (?, ?, ?, ?, ?, ?)";
    transaction.execute(insert, values(key, initial));
    return initial;
  }

  /** After a wait for a row's lock, ends the transactions of earlier consumers that have it. */
  void unlock(Transaction transaction, Key key, Position position) throws SQLException {
    if (isPostgres && transaction.rollBack()) {
      PostgresSessions.endOthers(transaction, markOf(key, position));
    }
  }

  private long markOf(Key key, Position position) {
    return PostgresSessions.markOf(name, position.interfaceId(), key.destination());
  }

  /** Replaces a row that this transaction has locked. */
  void write(Transaction transaction, Key key, Row row) throws SQLException {
    if (isPostgres) {
      PostgresSessions.limitIdleTime(transaction);
    }
    String set = " SET interface_id = ?, incarnation = ?, last_sequence = ?, epoch = ?";
    if (transaction.execute("UPDATE " + name + set + WHERE, values(key, row)) != 1) {
      throw new SQLException("the locked row of " + name + " has disappeared");
    }
  }

  private boolean isReadable(Database database) throws SQLException {
    try (Transaction transaction = new Transaction(database)) {
      read(transaction, new Key("-", "-"));
      return true;
    } catch (SQLException e) {
      if (isPassing(e)) {
        throw e;
      }
      return false;
    }
  }

  private Optional<Row> read(Transaction transaction, Key key) throws SQLException {
    String sql = "SELECT interface_id, incarnation, last_sequence, epoch FROM " + name + WHERE;
    return transaction.run(sql, PositionTable::rowOf, key.interfaceName(), key.destination());
  }

  private static Optional<Row> rowOf(PreparedStatement query) throws SQLException {
    try (ResultSet rows = query.getResultSet()) {
      return rows.next()
          ? Optional.of(new Row(positionOf(rows), rows.getLong(4)))
          : Optional.empty();
    }
  }

  private static Map<String, Position> positionsOf(PreparedStatement query) throws SQLException {
    Map<String, Position> positions = new HashMap<>();
    try (ResultSet rows = query.getResultSet()) {
      while (rows.next()) {
        Position position = positionOf(rows);
        positions.put(rows.getString(4), position);
      }
    }
    return positions;
  }

  private static Position positionOf(ResultSet row) throws SQLException {
    return new Position(UUID.fromString(row.getString(1)), row.getInt(2), row.getLong(3));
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
}
