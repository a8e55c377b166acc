package io.ordo.jdbc;

import io.ordo.Answer;
import io.ordo.Delivery;
import io.ordo.DeliveryHandler;
import io.ordo.OutageRule;
import io.ordo.Position;
import io.ordo.jdbc.PositionTable.Row;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;

/** Runs each delivery of one subscription in a transaction that also stores its position. */
final class TransactionalHandler implements DeliveryHandler {
  private static final Duration PAUSE_MIN = Duration.ofMillis(250);
  private static final Duration PAUSE_MAX = Duration.ofMinutes(1);
  private static final int CAUSES_MAX = 16;

  private final Database database;
  private final PositionTable table;
  private final PositionTable.Key key;
  private final JdbcDeliveryHandler handler;
  private final OutageRule outageRule;
  private final LossWatch watch;
  private volatile Position tried;
  private volatile Duration pause = PAUSE_MIN;

  /**
   * Just before the first delivery that it has applied, in case the database loses the whole row
   * while the cluster expects no position.
   */
  private volatile Optional<Position> beganAfter = Optional.empty();

  TransactionalHandler(
      Database database,
      PositionTable table,
      PositionTable.Key key,
      JdbcDeliveryHandler handler,
      OutageRule outageRule,
      LossWatch watch) {
    this.watch = watch;
    this.outageRule = outageRule;
    this.database = database;
    this.table = table;
    this.key = key;
    this.handler = handler;
  }

  @Override
  public Answer handle(Delivery delivery) throws Exception {
    if (!delivery.position().equals(tried)) {
      tried = delivery.position();
      pause = PAUSE_MIN;
    }
    Transaction transaction;
    try {
      transaction =
          database
              .breaker()
              .begin(
                  database,
                  () ->
                      delivery.giveWay(
                          Answer.unavailableSent(
                              nextPause(delivery),
                              "the database or the handler exceeded its time limit")));
    } catch (SQLException | RuntimeException e) {
      return database.breaker().isDown()
          ? giveWay(delivery, "cannot connect to the database" + describe(e))
          : unavailable(delivery, "no connection to the database was free" + describe(e));
    }
    try (transaction) {
      delivery.onAbort(transaction::abort);
      Position position = delivery.position();
      Row stored;
      try {
        Position start = new Position(position.interfaceId(), position.incarnation(), 0);
        stored = table.lock(transaction, key, new Row(start, 0));
      } catch (SQLException | RuntimeException e) {
        return giveWay(
            delivery,
            "cannot lock the position in the database"
                + describe(e)
                + unlock(transaction, delivery));
      }
      Optional<Answer> answer = check(stored, delivery);
      return answer.isPresent() ? answer.get() : apply(transaction, delivery);
    }
  }

  /** Returns what to add to the reason. */
  private String unlock(Transaction transaction, Delivery delivery) {
    try {
      if (delivery.mayBegin()) {
        table.unlock(transaction, key, delivery.position());
      }
      return "";
    } catch (SQLException e) {
      return ", or end the session that has it" + describe(e);
    }
  }

  /** Returns the answer for a delivery that must not be applied. */
  private Optional<Answer> check(Row stored, Delivery delivery) {
    Position last = stored.position();
    Position next = delivery.position();
    if (!last.interfaceId().equals(next.interfaceId())) {
      return Optional.of(
          unavailable(delivery, "the stored position is of another interface with this name"));
    }
    if (stored.epoch() > delivery.epoch() || last.incarnation() > next.incarnation()) {
      return Optional.of(
          unavailable(delivery, "the database has seen a consumer with a higher epoch"));
    }
    Optional<Position> known =
        last.sequence() > 0 || delivery.expectsPosition() ? Optional.of(last) : beganAfter;
    Optional<Answer> behind = known.flatMap(delivery::answerIfBehind);
    if (behind.isPresent()) {
      return behind;
    }
    if (last.incarnation() == next.incarnation()) {
      return next.sequence() <= last.sequence() ? Optional.of(Answer.ack()) : Optional.empty();
    }
    // Only the cluster can compare sequences across a restore, so it must have seen this position.
    if (last.sequence() > 0
        && !delivery.subscription().presentedPosition().equals(Optional.of(last))) {
      return Optional.of(
          unavailable(
              delivery,
              "the stored position from before the restore has changed since this consumer"
                  + " subscribed; stop the consumers of the old cluster, and restart this one"));
    }
    return Optional.empty();
  }

  private Answer apply(Transaction transaction, Delivery delivery) throws Exception {
    boolean committing = false;
    try {
      Answer answer = transaction.handle(handler, delivery);
      if (!Objects.requireNonNull(answer, "answer").equals(Answer.ack())) {
        return answer;
      }
      // Written last: if the handler has swallowed an error that ended the transaction, this
      // fails, whereas PostgreSQL's commit would silently roll back.
      table.write(transaction, key, new Row(delivery.position(), delivery.epoch()));
      if (delivery.isAborted()) {
        return unavailable(delivery, "the grant ended before the commit");
      }
      committing = true;
      transaction.commit();
      watch.committed(key, delivery.position());
      if (beganAfter.isEmpty()) {
        Position first = delivery.position();
        beganAfter =
            Optional.of(
                new Position(first.interfaceId(), first.incarnation(), first.sequence() - 1));
      }
      return Answer.ack();
    } catch (Exception e) {
      if (transaction.rollBack() && !outageRule.isOutage(e)) {
        throw e;
      }
      // When it comes again, the stored position tells whether the commit took effect.
      return committing
          ? Answer.unavailableSent(
              nextPause(delivery), "the commit was not confirmed" + describe(e))
          : unavailable(delivery, "the database is unavailable" + describe(e));
    }
  }

  private Answer unavailable(Delivery delivery, String reason) {
    return Answer.unavailable(nextPause(delivery), reason);
  }

  /** A standby may reach a database that works. */
  private Answer giveWay(Delivery delivery, String reason) {
    Answer answer = unavailable(delivery, reason);
    watch.doubt();
    delivery.giveWay(answer);
    return answer;
  }

  private Duration nextPause(Delivery delivery) {
    Duration current = pause;
    Duration doubled = current.multipliedBy(2);
    pause = doubled.compareTo(PAUSE_MAX) < 0 ? doubled : PAUSE_MAX;
    return delivery.outagePause(PAUSE_MIN, current);
  }

  /** Leaves out the text, in which drivers quote values. */
  private static String describe(Exception error) {
    return " ("
        + sqlState(error).map(s -> "SQLSTATE " + s).orElse(error.getClass().getName())
        + ")";
  }

  /** Looks through causes, because frameworks wrap the driver's exception. */
  private static Optional<String> sqlState(Exception error) {
    Throwable cause = error;
    for (int i = 0; cause != null && i < CAUSES_MAX; i++) {
      if (cause instanceof SQLException sql && sql.getSQLState() != null) {
        return Optional.of(sql.getSQLState());
      }
      cause = cause.getCause();
    }
    return Optional.empty();
  }
}
