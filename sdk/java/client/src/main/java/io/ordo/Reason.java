package io.ordo;

import ordo.v1.Common;

/** Why the cluster refused something. Branch on this, never on the text of an error. */
public enum Reason {
  /**
   * No reason was given: the error comes from the transport or a proxy, or has no specific reason.
   */
  UNSPECIFIED,
  /** A field has an invalid value; the error names the field. */
  INVALID_FIELD,
  /**
   * A request, payload, header set or order exceeds a size limit; the error gives the value and the
   * limit.
   */
  TOO_LARGE,
  /** The interface does not exist or was deleted. */
  UNKNOWN_INTERFACE,
  /** The interface has no such stage. */
  UNKNOWN_STAGE,
  /** The interface has no such destination, or it was removed. */
  UNKNOWN_DESTINATION,
  /** No message has this sequence or id, or its record is no longer kept. */
  UNKNOWN_MESSAGE,
  /**
   * The sequence has no dead letter for the given destination, or for a stage if no destination was
   * given.
   */
  UNKNOWN_DEAD_LETTER,
  /** An interface with this name already exists. */
  INTERFACE_EXISTS,
  /** The message_id was already accepted with a different payload. */
  CONFLICTING_PAYLOAD,
  /** The producer_sequence skips one or more numbers; the error gives the expected number. */
  PRODUCER_GAP,
  /** The producer_sequence was already used for a different message. */
  PRODUCER_SEQUENCE_USED,
  /** Transient: the interface has reached its limit of unreleased messages ({@code window}). */
  WINDOW_FULL,
  /**
   * Transient: the slowest destination has reached the limit of unacknowledged messages ({@code
   * backlog}).
   */
  BACKLOG_FULL,
  /**
   * Transient: the interface is paused, draining or switched back, waits for its first sequence, or
   * has a restore hold on its ingest.
   */
  PAUSED,
  /**
   * Transient: an earlier message for this interface was refused on this stream, so later ones are
   * refused to preserve their order.
   */
  EARLIER_REFUSED,
  /**
   * Transient: a node or the cluster is at a capacity limit, such as memory, disk space or requests
   * in flight; the error says which.
   */
  NODE_FULL,
  /**
   * The node cannot take a snapshot for a backup now, or has given it up: it lags, serves too many
   * backups, or needs the disk space.
   */
  BACKUP,
  /** The interface's configuration has changed since the given version. */
  CONFIG_VERSION,
  /** The change requires a drained interface, but undelivered messages or dead letters remain. */
  NOT_DRAINED,
  /**
   * The turn, hold generation or producer sequence in the request is out of date because another
   * action came first.
   */
  STALE,
  /** The request carries the epoch of a grant that is no longer current. */
  EPOCH,
  /** The request names a sequence that has not been released, or was not sent to this consumer. */
  NOT_RELEASED,
  /** Only the first unacknowledged message (checkpoint + 1) can be retried, rejected or skipped. */
  NOT_HEAD,
  /**
   * The position given on subscribe belongs to another interface or a later incarnation, or is
   * beyond the release watermark.
   */
  POSITION,
  /** The sequence is a skip marker, which cannot be retried or rejected. */
  SKIP_MARKER,
  /** The dead letter is already being redriven; the error gives the new sequence. */
  BEING_REDRIVEN,
  /**
   * The sequence is already released, so it cannot be redriven in place or cancelled for all
   * destinations.
   */
  RELEASED,
  /** Transient: this node is not the leader. */
  NOT_LEADER,
  /**
   * Transient: the request was not executed or the stream was ended, because an earlier proposal
   * was lost or the client did not read its responses in time.
   */
  SUPERSEDED,
  /** The change may or may not have been applied, for example because the leader changed. */
  OUTCOME_UNKNOWN,
  /** Transient: the node is not a member of a cluster yet. */
  NOT_INITIALIZED,
  /** The cluster is already initialized. */
  ALREADY_INITIALIZED,
  /**
   * A membership or leadership change is not possible now, or the request requires all members to
   * be upgraded first.
   */
  MEMBERSHIP,
  /**
   * A limit was reached, such as the number of dead letters, numbered producers, open orders, edits
   * or notes; the error names it.
   */
  CAP_REACHED,
  /** A newer stream from the same worker or consumer replaced this one. */
  REPLACED,
  /** The interface is quarantined because an invariant was violated; the error names it. */
  QUARANTINED,
  /**
   * The request, such as a delivery note or a resend, requires a message that the destination has
   * acknowledged.
   */
  NOT_ACKNOWLEDGED,
  /** The change would end or bypass a failure hold, a key hold or a position hold. */
  HELD,
  /** There is nothing to resolve: the message has not failed, or the key has no key hold. */
  NOT_HELD,
  /** Nothing was sent, because the message would arrive after later ones of its key. */
  OUT_OF_ORDER,
  /** The payload or the watch events are no longer kept. */
  TRIMMED,
  /** The destination has already acknowledged the message, so it is too late to cancel it there. */
  ACKNOWLEDGED,
  /** The order was never begun, or was abandoned. */
  UNKNOWN_ORDER,
  /** The multipart order was not finished in time and waits for an operator. */
  ORDER_EXPIRED,
  /**
   * The order already has an item with this key and a different payload, its items do not match the
   * request, or a message uses the id of an unfinished order.
   */
  CONFLICTING_ITEM,
  /** The request needs a higher feature level than the cluster has. */
  FEATURE_LEVEL,
  /** The call has no credentials, or a token that the cluster does not know. */
  UNAUTHENTICATED,
  /** The token or the client certificate has expired. */
  CREDENTIALS_EXPIRED,
  /** An admin has revoked the token, or denied the certificate by its serial number. */
  CREDENTIALS_REVOKED,
  /**
   * The caller is known, but lacks the role for this call or this interface; the error names the
   * role.
   */
  PERMISSION_DENIED,
  /**
   * The caller's address has failed to authenticate too often, or its identity has reached its
   * limit of connections or streams.
   */
  RATE_LIMITED,
  /**
   * Transient: the node does not know the key that signed an OpenID Connect token, and could not
   * fetch the provider's keys in time.
   */
  IDENTITY_PROVIDER_UNAVAILABLE,
  /** No such token or grant exists. */
  UNKNOWN_IDENTITY,
  /** A valid token with this name already exists. */
  TOKEN_EXISTS,
  /** The change would leave the cluster without an admin. */
  LAST_ADMIN,
  /**
   * The cursor is from before a restore, and the restored cluster does not have everything up to
   * it: some of what was read under it is no longer true.
   */
  RESTORED,
  /** Transient: the node has a lower incarnation than the client has seen. */
  OLD_INCARNATION,
  /** A value of a newer server. */
  UNRECOGNIZED;

  private static final String PREFIX = "REASON_";

  /**
   * Returns the name in the protocol and in the documentation, which starts with {@code REASON_}.
   */
  public String protocolName() {
    return PREFIX + name();
  }

  static Reason of(int number) {
    Common.Reason known = Common.Reason.forNumber(number);
    return known == null ? UNRECOGNIZED : of(known.name());
  }

  static Reason of(String protocolName) {
    try {
      return protocolName.startsWith(PREFIX)
          ? valueOf(protocolName.substring(PREFIX.length()))
          : UNRECOGNIZED;
    } catch (IllegalArgumentException e) {
      return UNRECOGNIZED;
    }
  }
}
