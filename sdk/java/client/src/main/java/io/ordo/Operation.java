package io.ordo;

import com.google.common.net.HostAndPort;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import ordo.v1.Common;

/** What an {@link OrdoObserver} learns about a send, stage or delivery when it begins. */
public final class Operation {
  /** The kinds of operation. */
  public enum Kind {
    /** From the call of a producer, or of {@link Order#finish}, until the message has a result. */
    SEND,
    /** A worker's handler, until it has an outcome. */
    PROCESS,
    /** A consumer's handler, or the time that a delivery is in an open {@link Batch}. */
    DELIVER
  }

  private final HostAndPort server;
  private final Kind kind;
  private final String interfaceName;
  private final UUID messageId;
  private final String step;
  private final int attempt;
  private final List<Common.Header> headers;

  Operation(
      HostAndPort server,
      Kind kind,
      String interfaceName,
      UUID messageId,
      String step,
      int attempt,
      List<Common.Header> headers) {
    this.server = server;
    this.kind = kind;
    this.interfaceName = interfaceName;
    this.messageId = messageId;
    this.step = step;
    this.attempt = attempt;
    this.headers = headers;
  }

  /** Returns its kind. */
  public Kind kind() {
    return kind;
  }

  /** Returns the interface's name. */
  public String interfaceName() {
    return interfaceName;
  }

  /** Returns the message's id. */
  public UUID messageId() {
    return messageId;
  }

  /** Returns the name of the stage or the destination, which is empty for a send. */
  public String step() {
    return step;
  }

  /** Returns the number of this attempt, from 1. */
  public int attempt() {
    return attempt;
  }

  /** Returns the host of the leader, or of the first node while no leader is known. */
  public String serverAddress() {
    return server.getHost();
  }

  /** Returns the port that belongs to {@link #serverAddress}. */
  public int serverPort() {
    return server.getPort();
  }

  /** Returns those of the headers {@code traceparent} and {@code tracestate} that it has. */
  public Map<String, String> traceContext() {
    return TraceHeaders.of(headers);
  }

  @Override
  public String toString() {
    return "Operation[" + kind + ", " + interfaceName + "]";
  }
}
