package io.ordo.bridge;

/** A mistake in the command line or the configuration. The program exits with status 2. */
final class ConfigException extends RuntimeException {
  ConfigException(String message) {
    super(message);
  }
}
