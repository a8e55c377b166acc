package io.ordo.jdbc;

import static io.ordo.jdbc.Failures.outage;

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
          ? giveWay(delivery, outage(delivery, "cannot connect to the database", e))
          : unavailable(delivery, outage(delivery, "no connection to the database was free", e));
    }
    try (transaction) {
      delivery.onAbort(transaction::abort);
      Position position = delivery.position();
      Row stored;
      try {
        Position start = new Position(position.interfaceId(), position.incarnation(), 0);
        stored = table.lock(transaction, new Row(key, start, 0));
      } catch (SQLException | RuntimeException e) {
        return giveWay(
            delivery,
            outage(delivery, "cannot lock the position in the database", e)
                + unlock(transaction, delivery));
      }
      Optional<Answer> answer = check(stored, delivery);
      if (answer.isEmpty()) {
        return apply(transaction, delivery);
      }
      try {
        // The answer rests on a position whose commit may never have returned.
        if (stored.position().sequence() > 0) {
          table.confirm(transaction);
        }
        return answer.get();
      } catch (SQLException | RuntimeException e) {
        return unavailable(delivery, outage(delivery, "the commit was not confirmed", e));
      }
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
      return ", or " + outage(delivery, "end the session that has it", e);
    }
  }

  /** Returns the answer for a delivery that must not be applied. */
  private Optional<Answer> check(Row stored, Delivery delivery) {
    Position last = stored.position();
    Position next = delivery.position();
    if (!stored.key().equals(key)) {
      String other = stored.key().interfaceName() + ", destination " + stored.key().destination();
      return Optional.of(
          unavailable(
              delivery,
              "the table of positions takes this for "
                  + other
                  + "; give it a case-sensitive collation"));
    }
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
    Row row = new Row(key, delivery.position(), delivery.epoch());
    boolean committing = false;
    try {
      table.mark(transaction, row);
      Answer answer = transaction.handle(handler, delivery);
      if (!Objects.requireNonNull(answer, "answer").equals(Answer.ack())) {
        return answer;
      }
      // Written last: if the handler has swallowed an error that ended the transaction, this
      // fails, whereas a commit would succeed without the handler's earlier writes.
      table.write(transaction, row);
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
      boolean isOfDatabase = committing || Failures.sqlCauses(e).findAny().isPresent();
      // MariaDB's pool closes the connection after some refusals, which is no sign of an outage.
      boolean isReachable = transaction.rollBack() || (!committing && Failures.isRefusal(e));
      // The consumer judges the rest, such as a call to another system, which no rollback undoes.
      if (isReachable && !(isOfDatabase && outageRule.isOutage(e))) {
        throw e;
      }
      // When it comes again, the stored position tells whether the commit took effect.
      String what = committing ? "the commit was not confirmed" : "the database is unavailable";
      return isOfDatabase && !committing
          ? unavailable(delivery, outage(delivery, what, e))
          : Answer.unavailableSent(nextPause(delivery), outage(delivery, what, e));
    }
  }

  private Answer unavailable(Delivery delivery, String reason) {
    return Answer.unavailable(nextPause(delivery), reason);
  }

  /** A standby may reach a database that works. */
  private Answer giveWay(Delivery delivery, String reason) {
    Answer answer = unavailable(delivery, reason);
    delivery.giveWay(answer);
    return answer;
  }

  private Duration nextPause(Delivery delivery) {
    Duration current = pause;
    Duration doubled = current.multipliedBy(2);
    pause = doubled.compareTo(PAUSE_MAX) < 0 ? doubled : PAUSE_MAX;
    return delivery.outagePause(PAUSE_MIN, current);
  }
}
