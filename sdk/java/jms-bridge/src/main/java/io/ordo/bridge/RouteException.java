package io.ordo.bridge;

/** Why a route cannot work now. The message is logged and shown by /readyz. */
final class RouteException extends Exception {
  RouteException(String message) {
    super(message);
  }
}
