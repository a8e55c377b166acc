package io.ordo.bridge;

/** A JMS message that can never become an Ordo message. The text has none of its contents. */
final class UnusableMessageException extends Exception {
  private final String code;

  UnusableMessageException(String code, String text) {
    super(text);
    this.code = code;
  }

  String code() {
    return code;
  }
}
