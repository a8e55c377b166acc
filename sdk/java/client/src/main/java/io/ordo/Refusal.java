package io.ordo;

import com.google.common.base.Throwables;
import com.google.protobuf.InvalidProtocolBufferException;
import io.grpc.Metadata;
import io.grpc.Status;
import io.netty.handler.ssl.SslClosedEngineException;
import io.netty.handler.ssl.SslHandshakeTimeoutException;
import java.io.IOException;
import java.util.List;
import java.util.Objects;
import javax.net.ssl.SSLException;
import ordo.rpc.Detail;
import ordo.rpc.ErrorInfo;
import ordo.rpc.RetryInfo;
import ordo.rpc.RpcStatus;

/**
 * Why one try failed. The caller decides whether to retry, and which {@link OrdoException} to
 * throw.
 */
final class Refusal extends Exception {
  private static final Metadata.Key<byte[]> DETAILS =
      Metadata.Key.of("grpc-status-details-bin", Metadata.BINARY_BYTE_MARSHALLER);

  /** Null for a refusal of one item. */
  final Status.Code code;

  Reason reason;
  String text;
  long retryAfterMillis;
  long expectedProducerSequence;
  long conflictingSequence;

  /** The leader's address, or empty. */
  String leader = "";

  /** The request did not leave this process. */
  boolean unsent;

  /** TLS failed for a reason that waiting does not remove. */
  boolean handshakeRefused;

  /** The credentials were refused, but their files have changed since. */
  boolean hasNewCredentials;

  /** The token file has worked before, and may be renewed. */
  boolean awaitsToken;

  private Refusal(Reason reason, Status.Code code, String text) {
    super(null, null, false, false);
    this.reason = reason;
    this.code = code;
    this.text = text;
  }

  static Refusal ofItem(int reason, String text) {
    return ofItem(Reason.of(reason), text);
  }

  static Refusal ofItem(Reason reason, String text) {
    return new Refusal(reason, null, text);
  }

  static Refusal local(Status.Code code, String text) {
    return new Refusal(Reason.UNSPECIFIED, code, text);
  }

  static Refusal ofStatus(String address, Status status, Metadata trailers) {
    Refusal refusal =
        local(
            status.getCode(),
            Objects.requireNonNullElse(status.getDescription(), "the call failed"));
    refusal.readDetails(trailers.get(DETAILS));
    if (refusal.reason != Reason.UNSPECIFIED) {
      return refusal;
    }
    List<Throwable> causes =
        status.getCause() == null ? List.of() : Throwables.getCausalChain(status.getCause());
    // Netty also wraps a connection that broke during the handshake in an SSLException.
    boolean broke =
        causes.stream().anyMatch(it -> it instanceof IOException && !(it instanceof SSLException));
    for (Throwable cause : causes) {
      if (!broke
          && cause instanceof SSLException
          && !(cause instanceof SslHandshakeTimeoutException)
          && !(cause instanceof SslClosedEngineException)) {
        return ofHandshake(
            "TLS with "
                + address
                + " failed: "
                + cause.getMessage()
                + "; check the CA, the certificate, and that the node uses TLS");
      }
    }
    if (refusal.text.contains("INADEQUATE_SECURITY")) {
      return ofHandshake(
          address + " requires TLS; set the CA of the nodes' certificates to turn it on");
    }
    if (!causes.isEmpty()) {
      refusal.text += ": " + causes.get(causes.size() - 1).getMessage();
    } else if (status.getCode() == Status.Code.UNIMPLEMENTED) {
      refusal.text +=
          "; check that this is not a node's peer address, and that the node does not run an older version";
    }
    refusal.text = address + ": " + refusal.text;
    return refusal;
  }

  private static Refusal ofHandshake(String text) {
    Refusal refusal = local(Status.Code.UNAVAILABLE, text);
    refusal.handshakeRefused = true;
    return refusal;
  }

  private void readDetails(byte[] details) {
    if (details == null) {
      return;
    }
    try {
      for (Detail detail : RpcStatus.parseFrom(details).getDetailsList()) {
        if (detail.getTypeUrl().endsWith("/google.rpc.ErrorInfo")) {
          ErrorInfo info = ErrorInfo.parseFrom(detail.getValue());
          if (info.getDomain().equals("ordo")) {
            reason = Reason.of(info.getReason());
            leader = info.getMetadataOrDefault("leader", "");
          }
        } else if (detail.getTypeUrl().endsWith("/google.rpc.RetryInfo")) {
          RetryInfo.Delay delay = RetryInfo.parseFrom(detail.getValue()).getRetryDelay();
          retryAfterMillis = delay.getSeconds() * 1000 + delay.getNanos() / 1_000_000;
        }
      }
    } catch (InvalidProtocolBufferException e) {
      text += " (with malformed details)";
    }
  }

  boolean isAboutCredentials() {
    return switch (reason) {
      case UNAUTHENTICATED, CREDENTIALS_EXPIRED, CREDENTIALS_REVOKED, PERMISSION_DENIED -> true;
      default -> handshakeRefused;
    };
  }

  boolean isTransient() {
    return hasNewCredentials
        || awaitsToken
        || switch (reason) {
          case WINDOW_FULL,
              BACKLOG_FULL,
              PAUSED,
              QUARANTINED,
              EARLIER_REFUSED,
              NODE_FULL,
              BACKUP,
              RATE_LIMITED,
              NOT_LEADER,
              SUPERSEDED,
              OLD_INCARNATION,
              OUTCOME_UNKNOWN,
              NOT_INITIALIZED,
              IDENTITY_PROVIDER_UNAVAILABLE ->
              true;
          case UNSPECIFIED ->
              code != null
                  && switch (code) {
                    case UNAVAILABLE,
                        DEADLINE_EXCEEDED,
                        CANCELLED,
                        UNKNOWN,
                        INTERNAL,
                        ABORTED,
                        RESOURCE_EXHAUSTED ->
                        true;
                    default -> false;
                  };
          default -> code == Status.Code.UNAVAILABLE;
        };
  }

  /** Returns true if no node will accept the stream that this refusal ended. */
  boolean isFinal() {
    return !hasNewCredentials
        && !awaitsToken
        && code != null
        && switch (code) {
          case INVALID_ARGUMENT, OUT_OF_RANGE, PERMISSION_DENIED, UNAUTHENTICATED, UNIMPLEMENTED ->
              true;
          default -> false;
        };
  }

  boolean isCertainlyUnexecuted() {
    return switch (reason) {
      case NOT_LEADER,
          SUPERSEDED,
          NOT_INITIALIZED,
          OLD_INCARNATION,
          RATE_LIMITED,
          IDENTITY_PROVIDER_UNAVAILABLE ->
          true;
      default -> unsent || isAboutCredentials();
    };
  }

  boolean isBackPressure() {
    return switch (reason) {
      case WINDOW_FULL, BACKLOG_FULL, PAUSED, QUARANTINED, NODE_FULL -> true;
      default -> false;
    };
  }

  /** Returns the exception for a request that had no effect. */
  OrdoException unexecuted() {
    return isTransient() ? new UnsentException(this) : new RefusedException(this);
  }

  @Override
  public String getMessage() {
    return reason == Reason.UNSPECIFIED ? text : text + " (" + reason.protocolName() + ")";
  }
}
