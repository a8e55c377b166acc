package io.ordo.jdbc;

import io.ordo.OutageRule;
import io.ordo.Position;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Optional;
import java.util.UUID;
import java.util.regex.Pattern;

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
      if (!rows.next()) {
        return Optional.empty();
      }
      UUID id = UUID.fromString(rows.getString(1));
      return Optional.of(
          new Row(new Position(id, rows.getInt(2), rows.getLong(3)), rows.getLong(4)));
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
}
