package io.ordo;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;

import java.time.Duration;

/** Checks of settings, whose errors name the setting, the value and the limit. */
final class Settings {
  /** Longer times count as this one, so that sums of nanoseconds cannot overflow. */
  private static final Duration TIME_MAX = Duration.ofDays(36_500);

  private Settings() {}

  static int range(String setting, int value, int min, int max) {
    if (value < min || value > max) {
      throw new IllegalArgumentException(
          setting + " is " + value + "; allowed: " + min + " to " + max);
    }
    return value;
  }

  static String name(String setting, String value, int bytesMin) {
    int bytes = requireNonNull(value, setting).getBytes(UTF_8).length;
    if (bytes < bytesMin || bytes > Wire.NAME_BYTES_MAX) {
      throw new IllegalArgumentException(
          setting
              + " has "
              + bytes
              + " bytes; allowed: "
              + bytesMin
              + " to "
              + Wire.NAME_BYTES_MAX);
    }
    return value;
  }

  static long nanos(String setting, Duration value) {
    if (requireNonNull(value, setting).isNegative()) {
      throw new IllegalArgumentException(setting + " is " + value + "; it must not be negative");
    }
    return (value.compareTo(TIME_MAX) > 0 ? TIME_MAX : value).toNanos();
  }
}
