package io.ordo.jdbc;

import io.ordo.OutageRule;
import io.ordo.Position;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.SQLTransactionRollbackException;
import java.sql.Savepoint;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** The table of positions, with one row for each destination. */
final class PositionTable {
  private static final Pattern NAME = Pattern.compile("[A-Za-z_]\\w*(\\.[A-Za-z_]\\w*){0,2}");
  private static final String WHERE = " WHERE interface_name = ? AND destination = ?";

  /** SQLSTATEs of a wrong login, database, schema or table. */
  private static final Pattern MISTAKE = Pattern.compile("(28|3D|3F|42).*");

  /** Oracle's SQLSTATEs do not tell a wrong, locked or expired login from an outage. */
  private static final Pattern ORACLE_MISTAKE = Pattern.compile("ORA-(01017|28000|28001)");

  private static final String COLUMNS =
      "interface_id, incarnation, last_sequence, epoch, interface_name, destination";

  record Key(String interfaceName, String destination) {
    Key {
      destination = destination.isEmpty() ? "default" : destination;
    }
  }

  /** In a table that ignores case, the key of a row may differ from the one that found it. */
  record Row(Key key, Position position, long epoch) {}

  private final String name;
  private volatile boolean prepared;
  private volatile boolean isPostgres;
  private volatile boolean isMySql;
  private final AtomicBoolean hasLeftCommit = new AtomicBoolean();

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
        && Failures.sqlCauses(error).noneMatch(PositionTable::isMistake);
  }

  private static boolean isMistake(SQLException error) {
    String state = String.valueOf(error.getSQLState());
    return MISTAKE.matcher(state).matches()
        || (state.equals("72000") && error.getErrorCode() == 1017)
        || ORACLE_MISTAKE.matcher(String.valueOf(error.getMessage())).lookingAt();
  }

  /** Examines the database and creates the table, until that has succeeded once. */
  void prepare(Database database) throws SQLException {
    if (prepared) {
      return;
    }
    try (Transaction transaction = new Transaction(database)) {
      isMySql = List.of("MariaDB", "MySQL").contains(String.valueOf(transaction.productName()));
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
        """
            .formatted(name);
    try (Transaction transaction = new Transaction(database)) {
      // Their default collations take "icu" and "ICU" for one name.
      String options = isMySql ? "CHARACTER SET utf8mb4 COLLATE utf8mb4_bin" : "";
      transaction.execute(sql + options);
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
      return read(transaction, key).filter(row -> row.key().equals(key)).map(Row::position);
    }
  }

  /** Returns positions that a failover may still take back, so the cluster must not get them. */
  Map<String, Position> positions(Database database, String destination, List<String> names)
      throws SQLException {
    prepare(database);
    try (Transaction transaction = new Transaction(database)) {
      return read(transaction, destination, names);
    }
  }

  /** Returns positions for the cluster, which takes them as acknowledgments. */
  Map<String, Position> confirmedPositions(
      Database database, String destination, List<String> names) throws SQLException {
    prepare(database);
    try (Transaction transaction = new Transaction(database)) {
      Map<String, Position> positions = read(transaction, destination, names);
      if (!positions.isEmpty()) {
        confirm(transaction);
      }
      return positions;
    }
  }

  /**
   * Commits a write, which makes what the transaction has read as safe as the database's commits
   * are. PostgreSQL shows a commit that no synchronous standby has, once its waiting session has
   * been ended or the server has restarted. A standby that confirms a later commit has that one
   * too.
   *
   * <p>It adds and removes a row of its own, since a stuck transaction may lock a position.
   */
  void confirm(Transaction transaction) throws SQLException {
    Position none = new Position(new UUID(0, 0), 1, 0);
    if (isPostgres) {
      long mark = markOf(new Key("", "?"), none);
      PostgresSessions.begin(transaction, mark);
      // A session that waits for a standby outlives its connection, and each try would add one.
      if (hasLeftCommit.getAndSet(false)) {
        PostgresSessions.endOthers(transaction, mark);
      }
    }
    Key key = new Key("?" + UUID.randomUUID(), "?");
    Savepoint before = isPostgres ? transaction.savepoint() : null;
    insert(transaction, new Row(key, none, 0));
    try {
      delete(transaction, key);
    } catch (SQLException e) {
      // The user may lack the privilege. PostgreSQL also waits after a write that was undone.
      if (isPassing(e)) {
        throw e;
      } else if (isPostgres) {
        transaction.rollBackTo(before);
      } else {
        transaction.rollBack();
      }
    }
    try {
      transaction.commit();
    } catch (SQLException e) {
      hasLeftCommit.set(true);
      throw e;
    }
  }

  boolean delete(Database database, Key key) throws SQLException {
    prepare(database);
    try (Transaction transaction = new Transaction(database)) {
      boolean isDeleted =
          read(transaction, key).filter(row -> row.key().equals(key)).isPresent()
              && delete(transaction, key);
      transaction.commit();
      return isDeleted;
    }
  }

  /**
   * Locks a row until the end of the transaction, and returns it. If there is none, it inserts
   * {@code initial}; the primary key then refuses a concurrent transaction.
   */
  Row lock(Transaction transaction, Row initial) throws SQLException {
    Key key = initial.key();
    if (isPostgres) {
      PostgresSessions.begin(transaction, markOf(key, initial.position()));
    }
    if (isMySql) {
      // With useAffectedRows, their drivers do not count an UPDATE that changes nothing.
      Optional<Row> row = read(transaction, key, " FOR UPDATE");
      if (row.isPresent()) {
        return row.get();
      }
      // Frees the locked gap, in which the first deliveries of two interfaces would deadlock.
      transaction.rollBack();
    } else {
      // Not every database has SELECT FOR UPDATE.
      String lock = "UPDATE " + name + " SET epoch = epoch" + WHERE;
      if (transaction.execute(lock, key.interfaceName(), key.destination()) > 0) {
        return read(transaction, key).orElseThrow();
      }
    }
    insert(transaction, initial);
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

  /**
   * Marks a locked row by negating its epoch, so that {@link #write} can tell whether the
   * transaction is still the same. After a deadlock, MariaDB rolls back and lets the next statement
   * begin another one.
   *
   * <p>A savepoint would not outlast a statement that commits implicitly, such as MariaDB's DDL.
   * Such a statement commits the mark, so readers ignore the sign.
   */
  void mark(Transaction transaction, Row row) throws SQLException {
    String sql = "UPDATE " + name + " SET epoch = ?" + WHERE;
    transaction.execute(sql, -row.epoch(), row.key().interfaceName(), row.key().destination());
  }

  /** Replaces a row that has this transaction's {@link #mark}. */
  void write(Transaction transaction, Row row) throws SQLException {
    if (isPostgres) {
      PostgresSessions.limitIdleTime(transaction);
    }
    String set = " SET interface_id = ?, incarnation = ?, last_sequence = ?, epoch = ?";
    Object[] values = Stream.concat(Stream.of(values(row)), Stream.of(-row.epoch())).toArray();
    if (transaction.execute("UPDATE " + name + set + WHERE + " AND epoch = ?", values) != 1) {
      throw new SQLTransactionRollbackException(
          "the transaction was rolled back while the handler ran", "40000");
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

  private void insert(Transaction transaction, Row row) throws SQLException {
    String sql = "INSERT INTO " + name + " (" + COLUMNS + ") VALUES (?, ?, ?, ?, ?, ?)";
    transaction.execute(sql, values(row));
  }

  private boolean delete(Transaction transaction, Key key) throws SQLException {
    String sql = "DELETE FROM " + name + WHERE;
    return transaction.execute(sql, key.interfaceName(), key.destination()) > 0;
  }

  private Optional<Row> read(Transaction transaction, Key key) throws SQLException {
    return read(transaction, key, "");
  }

  private Optional<Row> read(Transaction transaction, Key key, String suffix) throws SQLException {
    String sql = "SELECT " + COLUMNS + " FROM " + name + WHERE + suffix;
    return transaction
        .run(sql, PositionTable::rowsOf, key.interfaceName(), key.destination())
        .stream()
        .findAny();
  }

  /** Leaves out the rows with sequence 0, which {@link #lock} has inserted only to lock them. */
  private Map<String, Position> read(
      Transaction transaction, String destination, List<String> names) throws SQLException {
    String sql =
        "SELECT %s FROM %s WHERE last_sequence > 0 AND destination = ? AND interface_name IN (%s)"
            .formatted(COLUMNS, name, String.join(", ", Collections.nCopies(names.size(), "?")));
    Object[] values = Stream.concat(Stream.of(destination), names.stream()).toArray();
    Map<String, Position> positions = new HashMap<>();
    for (Row row : transaction.run(sql, PositionTable::rowsOf, values)) {
      if (row.key().destination().equals(destination)) {
        positions.put(row.key().interfaceName(), row.position());
      }
    }
    return positions;
  }

  private static List<Row> rowsOf(PreparedStatement query) throws SQLException {
    List<Row> rows = new ArrayList<>();
    try (ResultSet row = query.getResultSet()) {
      while (row.next()) {
        var position =
            new Position(UUID.fromString(row.getString(1)), row.getInt(2), row.getLong(3));
        long epoch = Math.abs(row.getLong(4));
        rows.add(new Row(new Key(row.getString(5), row.getString(6)), position, epoch));
      }
    }
    return rows;
  }

  private static Object[] values(Row row) {
    Position position = row.position();
    return new Object[] {
      position.interfaceId().toString(),
      position.incarnation(),
      position.sequence(),
      row.epoch(),
      row.key().interfaceName(),
      row.key().destination()
    };
  }
}
