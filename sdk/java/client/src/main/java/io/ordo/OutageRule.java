package io.ordo;

/**
 * Tells an outage, which counts no attempt, from the failure of one message. An outage counts a
 * {@linkplain Delivery#repeats repeat}, unless the exception shows that there was no connection.
 */
@FunctionalInterface
public interface OutageRule {
  /** Returns true if a consumer's handler would have thrown this for any message. */
  boolean isOutage(Throwable thrown);

  /**
   * Returns the default rule. It looks through an exception's causes for a failed connection, an
   * exhausted pool, or a database that cannot work now. An error in the data is no outage, and
   * neither is an exception that it does not know.
   */
  static OutageRule standard() {
    return Outages::isOutage;
  }
}
