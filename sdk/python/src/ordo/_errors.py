"""The public exceptions, and the classification of failed calls and streams."""

import re
from dataclasses import dataclass, field
from uuid import UUID

from google.protobuf.message import DecodeError
from grpc import StatusCode

from . import _pb as pb
from ._enums import Reason


class OrdoError(Exception):
    """A request failed. The subclass says whether it may have had an effect. Branch on `reason`, not on the text."""

    reason: Reason = Reason.UNSPECIFIED
    """UNSPECIFIED if no node gave a reason, for example because the connection failed."""
    retry_after: float | None = None
    """Seconds after which a retry makes sense, if the node named a time."""
    message_id: UUID | None = None
    """For a send: the message's id, under which it can safely be sent again."""
    expected_producer_sequence: int | None = None
    """With PRODUCER_GAP: the number that the cluster expects."""
    conflicting_sequence: int | None = None
    """With CONFLICTING_PAYLOAD: the sequence of the message that has the same id."""


class PayloadTextError(ValueError):
    """A payload cannot be converted to or from text without changing a character. The message has no contents."""


class RefusedError(OrdoError):
    """The cluster refused the request. Nothing changed."""


class UnsentError(OrdoError):
    """The request was not executed, for example because no leader was found in time. Nothing changed."""


class OutcomeUnknownError(OrdoError):
    """The request may or may not have been executed."""


class QueueFullError(UnsentError):
    """The producer's queue has no capacity for the message."""


class ClosedError(UnsentError):
    """The client, or this part of it, is closed."""


BACK_PRESSURE = frozenset(
    {Reason.WINDOW_FULL, Reason.BACKLOG_FULL, Reason.PAUSED, Reason.QUARANTINED, Reason.NODE_FULL}
)
CREDENTIALS = frozenset(
    {Reason.UNAUTHENTICATED, Reason.CREDENTIALS_EXPIRED, Reason.CREDENTIALS_REVOKED, Reason.PERMISSION_DENIED}
)
_UNEXECUTED = frozenset(
    {
        Reason.NOT_LEADER,
        Reason.SUPERSEDED,
        Reason.NOT_INITIALIZED,
        Reason.OLD_INCARNATION,
        Reason.RATE_LIMITED,
        Reason.IDENTITY_PROVIDER_UNAVAILABLE,
    }
)
_TRANSIENT = BACK_PRESSURE | _UNEXECUTED | {Reason.EARLIER_REFUSED, Reason.BACKUP, Reason.OUTCOME_UNKNOWN}
_TRANSIENT_CODES = frozenset(
    {
        StatusCode.UNAVAILABLE,
        StatusCode.DEADLINE_EXCEEDED,
        StatusCode.CANCELLED,
        StatusCode.UNKNOWN,
        StatusCode.INTERNAL,
        StatusCode.ABORTED,
        StatusCode.RESOURCE_EXHAUSTED,
    }
)
_FINAL_CODES = frozenset(
    {
        StatusCode.INVALID_ARGUMENT,
        StatusCode.OUT_OF_RANGE,
        StatusCode.PERMISSION_DENIED,
        StatusCode.UNAUTHENTICATED,
        StatusCode.UNIMPLEMENTED,
    }
)
# gRPC reports a failed handshake only as text. A text that is not recognized is retried like any connection failure.
_HANDSHAKE_REFUSED = re.compile(
    r"CERTIFICATE_VERIFY_FAILED|WRONG_VERSION_NUMBER|_ALERT_|not in peer certificate"
    r"|Verification Check failed|requires TLS",
    re.IGNORECASE,
)


@dataclass(eq=False)
class Failure(Exception):
    """Why a call, a stream or one of its items failed. It becomes an OrdoError once no retry is left."""

    text: str
    code: StatusCode | None = StatusCode.UNAVAILABLE
    """None for an item."""
    reason: Reason = Reason.UNSPECIFIED
    retry_after: float | None = None
    leader: str | None = None
    from_node: bool = False
    unsent: bool = False
    handshake_refused: bool = False
    new_credentials: bool = field(default=False, init=False)
    """The credential files have changed since the connection read them."""
    awaits_token: bool = field(default=False, init=False)
    """The token file has worked before, and may be renewed."""

    @classmethod
    def of_item(cls, reason: int, text: str, retry_after_ms: int = 0) -> Failure:
        return cls(text, None, Reason(reason), retry_after_ms / 1000 or None, from_node=True)

    @classmethod
    def of_status(cls, address: str, code: StatusCode, text: str, details: bytes) -> Failure:
        failure = cls(text, code)
        try:
            for detail in pb.RpcStatus.FromString(details).details:
                failure._read_detail(detail)
        except DecodeError:
            pass  # The code is enough to decide about a retry.
        if not failure.from_node:
            if code == StatusCode.UNIMPLEMENTED and not text:
                text = "the call is not implemented; check that this is a node's `public` address, and its version"
            failure.text = f"{address}: {text}"
            failure.handshake_refused = code == StatusCode.UNAVAILABLE and bool(_HANDSHAKE_REFUSED.search(text))
        return failure

    def _read_detail(self, detail: pb.RpcDetail) -> None:
        if detail.type_url.endswith("/google.rpc.ErrorInfo"):
            info = pb.RpcErrorInfo.FromString(detail.value)
            if info.domain == "ordo":
                self.from_node = True
                self.reason = Reason.__members__.get(info.reason.removeprefix("REASON_"), Reason.UNSPECIFIED)
                self.leader = info.metadata.get("leader") or None
        elif detail.type_url.endswith("/google.rpc.RetryInfo"):
            delay = pb.RpcRetryInfo.FromString(detail.value).retry_delay
            self.retry_after = delay.seconds + delay.nanos / 1e9
        elif detail.type_url.endswith("/google.rpc.BadRequest"):
            for violation in pb.RpcBadRequest.FromString(detail.value).field_violations:
                if violation.description not in self.text:
                    self.text += f"; {violation.field}: {violation.description}"

    @property
    def about_credentials(self) -> bool:
        return self.handshake_refused or self.reason in CREDENTIALS

    @property
    def transient(self) -> bool:
        """The same request may succeed later."""
        if self.new_credentials or self.awaits_token or self.reason in _TRANSIENT:
            return True
        if self.reason is Reason.UNSPECIFIED:
            return self.code in _TRANSIENT_CODES
        return self.code == StatusCode.UNAVAILABLE

    @property
    def final(self) -> bool:
        """No node will accept this client's stream."""
        return not self.new_credentials and not self.awaits_token and self.code in _FINAL_CODES

    @property
    def unexecuted(self) -> bool:
        """The request certainly had no effect."""
        return self.unsent or self.about_credentials or self.reason in _UNEXECUTED

    def as_error[E: OrdoError](self, kind: type[E], context: str) -> E:
        error = kind(f"{context}: {self}")
        error.reason = self.reason
        error.retry_after = self.retry_after
        return error

    def __str__(self) -> str:
        return self.text if self.reason is Reason.UNSPECIFIED else f"{self.text} (REASON_{self.reason.name})"
