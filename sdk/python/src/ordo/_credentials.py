"""Whom a client trusts, and how it authenticates."""

import logging
import os
import re
import ssl
from dataclasses import dataclass, field
from pathlib import Path

from ._enums import Reason
from ._errors import Failure

log = logging.getLogger("ordo")

_FILE_BYTES_MAX = 4 << 20


@dataclass(frozen=True, kw_only=True)
class Credentials:
    """The CAs that a client trusts, and its certificate or token. The default is plaintext without an identity.

    Files are read again for every new connection and after a refusal, so they can be replaced while the program runs.
    If a new file cannot be used, that is logged and the previous contents stay in use.
    Once a token file has worked, the client waits for its renewal if the token has expired or is unknown.
    """

    ca: str | os.PathLike[str] | None = None
    """PEM file with the CAs that sign the nodes' certificates. Turns TLS on."""
    cert: str | os.PathLike[str] | None = None
    """PEM file with a client certificate. Needs `key_file` and `ca`."""
    key_file: str | os.PathLike[str] | None = None
    server_name: str | None = None
    """The name to expect in the nodes' certificates, instead of the host of each address."""
    token_file: str | os.PathLike[str] | None = None
    token: str | None = field(default=None, repr=False)
    allow_plaintext: bool = False
    """Allows sending the token without TLS beyond loopback, for a network that encrypts by itself."""

    def __post_init__(self) -> None:
        if (self.cert is None) != (self.key_file is None):
            raise ValueError("cert and key_file: give both or neither")
        if self.ca is None and (self.cert is not None or self.server_name is not None):
            raise ValueError("ca: is required with cert or server_name")
        if self.server_name is not None and not re.fullmatch(r"[\w.:-]+", self.server_name, re.ASCII):
            raise ValueError(f"server_name: {self.server_name!r} is not a host name or an IP address")
        if self.token is not None and self.token_file is not None:
            raise ValueError("token and token_file: give only one")

    @classmethod
    def from_environment(cls) -> Credentials:
        """Reads ORDO_CA, ORDO_CERT, ORDO_KEY_FILE, ORDO_SERVER_NAME, ORDO_TOKEN_FILE and ORDO_TOKEN."""
        return cls(
            ca=variable("ORDO_CA"),
            cert=variable("ORDO_CERT"),
            key_file=variable("ORDO_KEY_FILE"),
            server_name=variable("ORDO_SERVER_NAME"),
            token_file=variable("ORDO_TOKEN_FILE"),
            token=variable("ORDO_TOKEN"),
        )


def variable(name: str) -> str | None:
    """An empty variable counts as unset."""
    return os.environ.get(name) or None


@dataclass(frozen=True, repr=False)
class Secrets:
    """The contents of the credentials at one time."""

    ca: bytes | None
    cert: bytes | None
    key: bytes | None
    token: str | None


class CredentialFiles:
    """Keeps the last usable contents of the credentials."""

    def __init__(self, credentials: Credentials) -> None:
        self.settings = credentials
        self._logged: dict[str, str] = {}
        self._refused: Secrets | None = None
        self.has_worked = False
        self.current = Secrets(*self._read_tls(None), self._read_token())

    def reload(self) -> Secrets:
        before = self.current
        tls, token = (before.ca, before.cert, before.key), before.token
        try:
            tls = self._read_tls(tls)
        except ValueError as error:
            self._log_once("tls", error)
        try:
            token = self._read_token()
        except ValueError as error:
            self._log_once("token", error)
        self.current = Secrets(*tls, token)
        return self.current

    def awaits_renewal(self, failure: Failure) -> bool:
        """Returns true, and logs it once for each token, if the client should wait for a new token in its file."""
        renewable = failure.reason in (Reason.CREDENTIALS_EXPIRED, Reason.UNAUTHENTICATED)
        if not renewable or self.settings.token_file is None or not self.has_worked:
            return False
        if self._refused != self.current:
            self._refused = self.current
            log.error("waiting for a new token in the token file: %s", failure)
        return True

    def _log_once(self, part: str, error: ValueError) -> None:
        if self._logged.get(part) != str(error):
            self._logged[part] = str(error)
            log.error("%s; the previous credentials stay in use", error)

    def _read_tls(self, checked: object) -> tuple[bytes | None, bytes | None, bytes | None]:
        settings = self.settings
        files = _read("ca", settings.ca), _read("cert", settings.cert), _read("key_file", settings.key_file)
        if settings.ca is None or files == checked:
            return files
        # gRPC would report unusable files only as a failure to connect.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        try:
            context.load_verify_locations(settings.ca)
        except OSError as error:
            raise ValueError(f"ca: {settings.ca} has no certificate in PEM format") from error
        if settings.cert is not None:
            try:
                context.load_cert_chain(settings.cert, settings.key_file, password="")
            except OSError as error:
                raise ValueError(
                    f"cert and key_file: {settings.cert} and {settings.key_file} are not a certificate and its"
                    " unencrypted key in PEM format"
                ) from error
        return files

    def _read_token(self) -> str | None:
        stored = _read("token_file", self.settings.token_file)
        token = self.settings.token if stored is None else stored.decode(errors="replace")
        if token is not None and not re.fullmatch(r"\s*[!-~]+\s*", token):
            setting = "token" if stored is None else f"token_file: {self.settings.token_file}"
            raise ValueError(f"{setting}: expected one token of printable ASCII characters")
        return token and token.strip()


def _read(setting: str, path: str | os.PathLike[str] | None) -> bytes | None:
    if path is None:
        return None
    try:
        with Path(path).open("rb") as file:
            contents = file.read(_FILE_BYTES_MAX + 1)
    except OSError as error:
        # Someone may have given the token or key itself in place of a path.
        shown = "the file" if setting in ("token_file", "key_file") else repr(os.fspath(path))
        raise ValueError(f"{setting}: cannot read {shown}: {error.strerror}") from None
    if len(contents) > _FILE_BYTES_MAX:
        raise ValueError(f"{setting}: {path} has more than {_FILE_BYTES_MAX} bytes")
    return contents
