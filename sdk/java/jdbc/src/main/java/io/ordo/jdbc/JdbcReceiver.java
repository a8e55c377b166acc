package io.ordo.jdbc;

import io.ordo.Answer;
import io.ordo.Consumer;
import io.ordo.Position;
import io.ordo.PositionStore;
import io.ordo.PrefixSubscription;
import io.ordo.SubscribeTo;
import io.ordo.Subscription;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import javax.sql.DataSource;

/**
 * Applies each message to a database exactly once, by storing its position in the same transaction
 * as its effects.
 *
 * <pre>{@code
 * JdbcReceiver receiver = JdbcReceiver.create(dataSource);
 * receiver.subscribe(consumer, "results", (connection, delivery) -> {
 *   try (var insert = connection.prepareStatement("INSERT INTO results (text) VALUES (?)")) {
 *     insert.setString(1, delivery.decode(UTF_8));
 *     insert.executeUpdate();
 *   }
 * });
 * }</pre>
 *
 * <ul>
 *   <li>A delivery that was already applied is acknowledged without calling the handler, once a
 *       commit of this receiver has returned.
 *   <li>Transactions of one destination exclude each other, and one whose epoch is lower than the
 *       stored epoch is refused.
 *   <li>A handler's exception counts as an attempt. A database outage, a deadlock or a commit whose
 *       outcome is unknown does not: the destination is suspended and tried again.
 *   <li>If the database has lost commits, as in a failover, the destination is held. To notice that
 *       on quiet interfaces, the receiver reads its latest commits back every 5 s.
 *   <li>After a restore of the cluster, a position beyond the branch point holds the destination
 *       until an operator decides.
 * </ul>
 *
 * <p>Each delivery takes a connection from the data source, which should be a pool. Instances are
 * thread-safe, and one can serve any number of subscriptions. {@link #create}, {@link #position}
 * and {@link #forget} get their connections on the calling thread.
 */
public final class JdbcReceiver {
  private static final Duration TIMEOUT_DEFAULT = Duration.ofSeconds(30);
  private static final Duration HANDLER_TIMEOUT_DEFAULT = Duration.ofSeconds(60);

  final Database database;
  private final PositionTable table;
  private final PositionStore store;
  private final Map<Consumer, LossWatch> watches = new ConcurrentHashMap<>();

  /** The pause between two looks for lost commits. Tests set it. */
  Duration lookEvery = Duration.ofSeconds(5);

  private JdbcReceiver(Database database, PositionTable table) {
    this.database = database;
    this.table = table;
    store = (destination, names) -> table.confirmedPositions(database, destination, names);
  }

  /** Like {@link #create(DataSource, String)}, with the table {@code ordo_positions}. */
  public static JdbcReceiver create(DataSource dataSource) throws SQLException {
    return create(dataSource, "ordo_positions");
  }

  /**
   * Returns a receiver that stores positions in {@code table}, and creates the table unless it
   * exists. If the database is down, that happens at its first use. Use one table for each cluster.
   * Without the privilege to create it, have it created as:
   *
   * <pre>{@code
   * CREATE TABLE ordo_positions (
   *   interface_name VARCHAR(255) NOT NULL, destination VARCHAR(255) NOT NULL,
   *   interface_id VARCHAR(36) NOT NULL, incarnation NUMERIC(10) NOT NULL,
   *   last_sequence NUMERIC(19) NOT NULL, epoch NUMERIC(19) NOT NULL,
   *   PRIMARY KEY (interface_name, destination))
   * }</pre>
   *
   * <p>The names must be case-sensitive. In MariaDB, add {@code CHARACTER SET utf8mb4 COLLATE
   * utf8mb4_bin}.
   *
   * @param table an unquoted name, optionally with a schema
   */
  public static JdbcReceiver create(DataSource dataSource, String table) throws SQLException {
    var database =
        new Database(
            Objects.requireNonNull(dataSource, "dataSource"),
            new CircuitBreaker(),
            TIMEOUT_DEFAULT,
            HANDLER_TIMEOUT_DEFAULT,
            false);
    var positions = new PositionTable(table);
    try {
      positions.prepare(database.onCaller());
    } catch (SQLException e) {
      if (!PositionTable.isPassing(e)) {
        throw e;
      }
    }
    return new JdbcReceiver(database, positions);
  }

  /**
   * Returns a copy with another limit for each of its own statements. It gives up its grant if a
   * connection, statement or commit takes half as long again. Default: 30 s.
   */
  public JdbcReceiver withTimeout(Duration timeout) {
    return new JdbcReceiver(
        database.withLimits(checked(timeout), database.handlerTimeout()), table);
  }

  /**
   * Returns a copy that rolls back and gives up its grant when a handler takes this long, without
   * counting an attempt. Default: 60 s.
   */
  public JdbcReceiver withHandlerTimeout(Duration timeout) {
    return new JdbcReceiver(database.withLimits(database.timeout(), checked(timeout)), table);
  }

  /**
   * Subscribes to a destination of all interfaces with a prefix, as {@link
   * Consumer#subscribePrefix} finds them.
   */
  public void subscribePrefix(
      Consumer consumer, String prefix, String destination, JdbcHandler handler) {
    Objects.requireNonNull(handler, "handler");
    consumer.subscribePrefix(prefix, destination, to -> subscribe(consumer, to, handler));
  }

  /**
   * Owns a destination of all interfaces with a prefix, or stands by; see {@link
   * Consumer#ownPrefix}. An owner that gives up a grant gives up the prefix too.
   */
  public PrefixSubscription ownPrefix(
      Consumer consumer, String prefix, String destination, JdbcHandler handler) {
    Objects.requireNonNull(handler, "handler");
    return ownPrefix(consumer, prefix, destination, to -> subscribe(consumer, to, handler));
  }

  /**
   * Owns a prefix with a subscriber, which passes its argument to {@link #subscribeAnswering} or
   * another call of this receiver, or yields by returning.
   */
  public PrefixSubscription ownPrefix(
      Consumer consumer,
      String prefix,
      String destination,
      java.util.function.Consumer<SubscribeTo> subscriber) {
    watch(consumer);
    return consumer.ownPrefix(prefix, destination, store, subscriber);
  }

  /** Subscribes to the default destination of an interface. */
  public Subscription subscribe(Consumer consumer, String interfaceName, JdbcHandler handler) {
    return subscribe(consumer, SubscribeTo.of(interfaceName), handler);
  }

  /** Subscribes with the stored position, which replaces any position that {@code to} has. */
  public Subscription subscribe(Consumer consumer, SubscribeTo to, JdbcHandler handler) {
    Objects.requireNonNull(handler, "handler");
    return subscribeAnswering(
        consumer,
        to,
        (connection, delivery) -> {
          handler.handle(connection, delivery);
          return Answer.ack();
        });
  }

  /** Like {@link #subscribe(Consumer, SubscribeTo, JdbcHandler)}; the handler may also reject. */
  public Subscription subscribeAnswering(
      Consumer consumer, SubscribeTo to, JdbcDeliveryHandler handler) {
    var key = new PositionTable.Key(to.interfaceName(), to.destination());
    var transactional =
        new TransactionalHandler(
            database,
            table,
            key,
            Objects.requireNonNull(handler, "handler"),
            consumer.outageRule(),
            watch(consumer));
    return consumer.subscribeAnswering(to.positionStore(store), transactional);
  }

  /** Returns the position of the last delivery that was applied for a destination. */
  public Optional<Position> position(String interfaceName, String destination) throws SQLException {
    return table.position(database.onCaller(), new PositionTable.Key(interfaceName, destination));
  }

  /**
   * Deletes a destination's position, and returns whether there was one. Call it when the interface
   * was deleted and created again: until then, its subscription fails with {@link
   * io.ordo.Reason#POSITION}. Deleting the position of an interface that still exists counts as a
   * loss of its messages, and holds the destination.
   */
  public boolean forget(String interfaceName, String destination) throws SQLException {
    return table.delete(database.onCaller(), new PositionTable.Key(interfaceName, destination));
  }

  /** Returns the watch over a consumer's commits, which the first call starts. */
  LossWatch watch(Consumer consumer) {
    return watches.computeIfAbsent(
        consumer,
        _ -> {
          var watch =
              new LossWatch(
                  consumer, (destination, names) -> table.positions(database, destination, names));
          watch.start(lookEvery, () -> watches.remove(consumer));
          return watch;
        });
  }

  private static Duration checked(Duration timeout) {
    if (timeout.toSeconds() < 1 || timeout.compareTo(Duration.ofDays(1)) > 0) {
      throw new IllegalArgumentException("timeout is " + timeout + "; allowed: 1 s to 24 h");
    }
    return timeout;
  }
}
