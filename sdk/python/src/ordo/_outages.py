"""Tells an outage, which counts no attempt, from the failure of one message."""

from __future__ import annotations

import errno
import socket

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
# SQLSTATEs of bad values, violated constraints and values that are too large.
_DATA_STATES = ("21", "22", "23", "40002", "44", "54")
_OUTAGE_STATES = (
    *("08", "28", "3D", "3F", "25006"),  # No connection, login, database or schema, or a read-only standby.
    *("25P03", "25P04", "40", "55", "57", "HYT"),  # Timeouts, locks, conflicts and shutdowns.
    *("42501", "42703", "42883", "42P01", "42S02", "42S22"),  # A missing privilege, column, function or table.
    *("0A", "26", "42704", "42804", "42P05"),  # A changed type, or a prepared statement that is out of date.
    *("2200H", "53", "58", "XX001", "XX002"),  # An exhausted sequence, resources, system errors and damage.
)
_HTTP_STATUSES = (429, 502, 503, 504)


def is_outage(error: BaseException) -> bool:
    """The default rule for the exceptions of consumers: true if any message would have caused this one.

    It looks through the causes for a failed connection, an exhausted pool, or a database that cannot work now. An error
    in the data is no outage, and neither is an exception that it does not know.
    """
    causes = [error]
    for cause in causes:
        state = _sqlstate(cause)
        if state.startswith(_DATA_STATES) and state not in _OUTAGE_STATES:
            return False
        earlier = cause.__cause__ if cause.__suppress_context__ else cause.__context__
        grouped = getattr(cause, "exceptions", ())
        for other in (earlier, *grouped) if isinstance(grouped, tuple) else (earlier,):
            if isinstance(other, BaseException) and len(causes) < _CAUSES_MAX:
                causes.append(other)
    return any(map(_says_outage, causes))


def _sqlstate(error: BaseException) -> str:
    return str(getattr(error, "sqlstate", None) or getattr(error, "pgcode", None) or "")


def _says_outage(error: BaseException) -> bool:
    if state := _sqlstate(error):
        return state.startswith(_OUTAGE_STATES)
    if isinstance(error, (ConnectionError, socket.gaierror)) or (isinstance(error, OSError) and error.errno in _ERRNOS):
        return True
    # A socket says so, unlike the time limit of some computation.
    if isinstance(error, TimeoutError) and str(error).endswith("timed out"):
        return True
    if isinstance(error, (grpc.Call, grpc.aio.AioRpcError)):
        return error.code() is grpc.StatusCode.UNAVAILABLE
    for kind in type(error).__mro__:
        package = kind.__module__.partition(".")[0]
        if kind.__name__ in _TYPES.get(package, ()) or (package in _TEXTS and str(error).startswith(_TEXTS[package])):
            return True
    status = getattr(error, "status", None) or getattr(getattr(error, "response", None), "status_code", None)
    return status in _HTTP_STATUSES
