"""Tells an outage, which counts no attempt, from the failure of one message."""

import errno
import re
import socket
from collections.abc import Mapping

import grpc

_CAUSES_MAX = 16
_ERRNOS = {
    errno.EHOSTDOWN,
    errno.EHOSTUNREACH,
    errno.ENETDOWN,
    errno.ENETUNREACH,
    errno.ETIMEDOUT,
    errno.ENOSPC,
    errno.EROFS,
}
# By package, so that none of them has to be imported.
_TYPES = {
    "aiohttp": {"ClientConnectionError", "ClientPayloadError"},
    "asyncio": {"IncompleteReadError"},
    "botocore": {"ConnectionError"},
    "http": {"IncompleteRead"},
    "httpx": {"NetworkError", "RemoteProtocolError", "TimeoutException"},
    "psycopg": {"OperationalError"},
    "psycopg2": {"OperationalError", "PoolError"},
    "pymongo": {"ConnectionFailure"},
    "redis": {"ConnectionError", "TimeoutError"},
    "requests": {"ConnectionError", "Timeout"},
    "smtplib": {"SMTPConnectError", "SMTPServerDisconnected"},
    "sqlalchemy": {"DisconnectionError", "TimeoutError"},
    "ssl": {"SSLCertVerificationError", "SSLEOFError", "SSLZeroReturnError"},
    "subprocess": {"TimeoutExpired"},
    "urllib3": {"EmptyPoolError", "TimeoutError"},
}
# These packages use one type for outages and for other errors.
_TEXTS = {
    "asyncpg": ("connection is closed",),
    "psycopg2": ("connection already closed",),
    "sqlite3": (
        "database is locked",
        "database table is locked",
        "database or disk is full",
        "disk I/O error",
        "unable to open database",
        "attempt to write a readonly",
        "no such table",
    ),
}
# These say that there was no connection to send on.
_UNCONNECTED_TYPES = {
    "aiohttp": {"ClientConnectorError", "ConnectionTimeoutError"},
    "botocore": {"ConnectTimeoutError", "EndpointConnectionError"},
    "builtins": {"ConnectionRefusedError"},
    "httpx": {"ConnectError", "ConnectTimeout", "PoolTimeout"},
    "psycopg": {"ConnectionTimeout"},
    "psycopg2": {"PoolError"},
    "psycopg_pool": {"PoolTimeout"},
    "pymongo": {"ServerSelectionTimeoutError"},
    "requests": {"ConnectTimeout"},
    "smtplib": {"SMTPConnectError"},
    "socket": {"gaierror"},
    "sqlalchemy": {"TimeoutError"},
    "ssl": {"SSLCertVerificationError"},
    "urllib3": {"ConnectTimeoutError", "EmptyPoolError"},
}
_UNCONNECTED_TEXTS = {"psycopg": ("connection failed", "connection is bad")}
_UNCONNECTED_STATES = ("08001", "08004", "28", "3D")
# These stand for a connection that was refused or broken, and their causes say which.
_WRAPPER_TYPES = {"redis": {"ConnectionError"}, "requests": {"ConnectionError"}}
# The general SQLSTATEs of ODBC and SQL Server.
_VAGUE_STATES = ("HY", "S0", "S1")
# SQLSTATEs of bad values, violated constraints and values that are too large.
_DATA_STATES = ("21", "22", "23", "40002", "44", "54")
_OUTAGE_STATES = (
    *("08", "28", "3D", "3F", "25006"),  # No connection, login, database or schema, or a read-only standby.
    *("25P03", "25P04", "40", "55", "57", "70100", "HYT"),  # Timeouts, locks, conflicts and shutdowns.
    *("42501", "42703", "42883", "42P01", "42S02", "42S22"),  # A missing privilege, column, function or table.
    *("0A", "26", "42704", "42804", "42P05"),  # A changed type, or a prepared statement that is out of date.
    *("2200H", "53", "58", "XX001", "XX002"),  # An exhausted sequence, resources, system errors and damage.
)
_HTTP_STATUSES = (408, 429, 502, 503, 504)


def is_outage(error: BaseException) -> bool:
    """The default rule for the exceptions of consumers: true if any message would have caused this one.

    It looks through the causes for a failed connection, an exhausted pool, or a database that cannot work now. An error
    in the data is no outage, and neither is an exception that it does not know.
    """
    outage = False
    types_count = True
    for cause in _causes(error):
        state = _sqlstate(cause)
        if state.startswith(_DATA_STATES) and state not in _OUTAGE_STATES:
            return False
        if state or types_count:
            outage = outage or _says_outage(cause)
        # The database has answered, whatever went wrong before, as in an earlier try of the handler's.
        if state and not state.startswith(_VAGUE_STATES):
            types_count = False
    return outage


def may_have_sent(error: BaseException) -> bool:
    """False only if the exception shows that the handler got no connection, and nothing else has failed."""
    unconnected: list[BaseException] = []
    for cause in _causes(error):
        if _is_unconnected(cause) or any(cause is other.__cause__ for other in unconnected):
            unconnected.append(cause)
        elif _says_outage(cause) and not _matches(cause, _WRAPPER_TYPES, {}):
            return True
    return not unconnected


def first_sqlstate(error: BaseException) -> str | None:
    """The first well-formed SQLSTATE among the causes. Unlike a database's text, it quotes no values."""
    states = (_sqlstate(cause) for cause in _causes(error))
    return next((state for state in states if re.fullmatch("[0-9A-Z]{5}", state)), None)


def _causes(error: BaseException) -> list[BaseException]:
    causes = [error]
    for cause in causes:
        earlier = cause.__cause__ if cause.__suppress_context__ else cause.__context__
        grouped = getattr(cause, "exceptions", ())
        for other in (earlier, *grouped) if isinstance(grouped, tuple) else (earlier,):
            if isinstance(other, BaseException) and len(causes) < _CAUSES_MAX:
                causes.append(other)
    return causes


def _matches(error: BaseException, types: Mapping[str, set[str]], texts: Mapping[str, tuple[str, ...]]) -> bool:
    for kind in type(error).__mro__:
        package = kind.__module__.partition(".")[0]
        if kind.__name__ in types.get(package, ()) or (package in texts and str(error).startswith(texts[package])):
            return True
    return False


def _is_unconnected(error: BaseException) -> bool:
    if state := _sqlstate(error):
        return state.startswith(_UNCONNECTED_STATES)
    return _matches(error, _UNCONNECTED_TYPES, _UNCONNECTED_TEXTS)


def _sqlstate(error: BaseException) -> str:
    return str(getattr(error, "sqlstate", None) or getattr(error, "pgcode", None) or "")


def _says_outage(error: BaseException) -> bool:
    if state := _sqlstate(error):
        return state.startswith(_OUTAGE_STATES)
    if isinstance(error, (ConnectionError, socket.gaierror)) or (isinstance(error, OSError) and error.errno in _ERRNOS):
        return True
    # The receiver may still act on a call that timed out, so no later message may overtake this one.
    if isinstance(error, TimeoutError):
        return True
    if isinstance(error, (grpc.Call, grpc.aio.AioRpcError)):
        return error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
    if _matches(error, _TYPES, _TEXTS):
        return True
    status = getattr(error, "status", None) or getattr(getattr(error, "response", None), "status_code", None)
    return status in _HTTP_STATUSES
