package io.ordo.jdbc;

import io.ordo.Delivery;
import io.ordo.OutageRule;
import java.lang.System.Logger.Level;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** Describes and logs exceptions without their texts, in which drivers quote values. */
final class Failures {
  private static final System.Logger LOG = System.getLogger(JdbcReceiver.class.getName());
  private static final int CAUSES_MAX = 16;
  private static final int FRAMES_MAX = 16;
  private static final long WARN_EVERY = TimeUnit.SECONDS.toNanos(10);
  private static final AtomicLong WARNED_AT = new AtomicLong(System.nanoTime() - WARN_EVERY);

  /** Drivers also give the general states and the internal errors to a broken connection. */
  private static final Pattern PRECISE_STATE = Pattern.compile("(?!HY|S0|S1|XX).{5}");

  private Failures() {}

  /**
   * Logs an exception that counts no attempt, as a warning at most every 10 s and otherwise for
   * debugging. Returns the reason to report.
   */
  static String outage(Delivery delivery, String what, Exception error) {
    long now = System.nanoTime();
    long last = WARNED_AT.get();
    boolean warns = now - last >= WARN_EVERY && WARNED_AT.compareAndSet(last, now);
    LOG.log(warns ? Level.WARNING : Level.DEBUG, () -> delivery + ": " + what + trace(error));
    return what
        + " ("
        + sqlState(error).map(state -> "SQLSTATE " + state).orElse(error.getClass().getName())
        + ")";
  }

  /** Looks through causes, because pools and frameworks wrap the driver's exception. */
  static Stream<SQLException> sqlCauses(Exception error) {
    return causes(error).filter(SQLException.class::isInstance).map(SQLException.class::cast);
  }

  /** Returns true if the database has refused a statement with an SQLSTATE that is no outage. */
  static boolean isRefusal(Exception error) {
    return sqlState(error).filter(PRECISE_STATE.asMatchPredicate()).isPresent()
        && !OutageRule.standard().isOutage(error);
  }

  private static Optional<String> sqlState(Exception error) {
    return sqlCauses(error).map(SQLException::getSQLState).filter(Objects::nonNull).findFirst();
  }

  private static Stream<Throwable> causes(Throwable error) {
    return Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(CAUSES_MAX);
  }

  private static String trace(Exception error) {
    StringBuilder text = new StringBuilder();
    for (Throwable cause : causes(error).toList()) {
      text.append("\nCaused by: ").append(cause.getClass().getName());
      if (cause instanceof SQLException sql) {
        text.append(" (SQLSTATE %s, code %d)".formatted(sql.getSQLState(), sql.getErrorCode()));
      }
      Arrays.stream(cause.getStackTrace())
          .limit(FRAMES_MAX)
          .forEach(frame -> text.append("\n\tat ").append(frame));
    }
    return text.toString();
  }
}
