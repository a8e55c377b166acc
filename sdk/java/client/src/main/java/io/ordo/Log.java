package io.ordo;

import java.lang.System.Logger.Level;
import java.util.Arrays;
import java.util.concurrent.CompletionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/** Logs one kind of event: as a warning at most every 10 s, and otherwise for debugging. */
final class Log {
  static final System.Logger LOGGER = System.getLogger("io.ordo");
  private static final long WARN_EVERY = TimeUnit.SECONDS.toNanos(10);

  private final AtomicLong warnedAt = new AtomicLong(System.nanoTime() - WARN_EVERY);

  void warn(String text) {
    LOGGER.log(level(), text);
  }

  /**
   * Logs what a handler threw, and returns the reason to report. The exception's text may hold
   * patient data.
   */
  String handlerFailed(String where, Throwable thrown, boolean withText) {
    Throwable cause =
        thrown instanceof CompletionException && thrown.getCause() != null
            ? thrown.getCause()
            : thrown;
    String state = Outages.sqlState(cause).map(" (SQLSTATE %s)"::formatted).orElse("");
    boolean showsText = withText || cause instanceof PayloadTextException;
    String reason =
        "the handler threw " + (showsText ? cause.toString() : cause.getClass().getName()) + state;
    Level level = level();
    if (showsText) {
      LOGGER.log(level, where + ": " + reason, cause);
    } else {
      LOGGER.log(level, () -> where + ": the handler threw " + withoutText(cause));
    }
    return reason;
  }

  /** Describes an exception by its types and its stack. */
  static String withoutText(Throwable thrown) {
    StringBuilder text = new StringBuilder();
    Throwable cause = thrown;
    for (int depth = 0; cause != null && depth < 4; depth++, cause = cause.getCause()) {
      text.append(depth == 0 ? "" : "\nCaused by: ").append(cause.getClass().getName());
      Arrays.stream(cause.getStackTrace())
          .limit(8)
          .forEach(frame -> text.append("\n\tat ").append(frame));
    }
    return text.toString();
  }

  private Level level() {
    long now = System.nanoTime();
    long last = warnedAt.get();
    return now - last >= WARN_EVERY && warnedAt.compareAndSet(last, now)
        ? Level.WARNING
        : Level.DEBUG;
  }
}
