"""Messages for the unit tests of handlers, and a development server for other tests.

For pytest, the package has the fixtures `ordo_server` and `ordo_client`.
"""

import importlib.metadata
import json
import os
import shutil
import subprocess
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from uuid import UUID

from . import blocking
from ._client import Client
from ._credentials import Credentials
from ._errors import OrdoError
from ._model import Interface
from ._test_messages import assignment, delivery

__all__ = ["DevServer", "RunningServer", "assignment", "delivery"]

_START_MAX = 120.0
_CALL_MAX = 60.0
_DELETIONS_MAX = 128


class DevServer:
    """Starts `ordo dev` on free loopback ports with a temporary directory. Close it, or use `with`.

    Args:
        program: The default is ORDO_PROGRAM, ORDO_TEST_PROGRAM, the one in this package's wheel, or else `ordo` on
            the PATH.
    """

    def __init__(self, program: str | os.PathLike[str] | None = None) -> None:
        if program is None:
            program = os.environ.get("ORDO_PROGRAM") or os.environ.get("ORDO_TEST_PROGRAM") or _installed_program()
        found = shutil.which(os.fspath(program))
        if found is None:
            raise FileNotFoundError(
                f"the Ordo program {os.fspath(program)!r} was not found; add it to the PATH, or set ORDO_PROGRAM."
                " The pytest fixtures can also use a running server, named in ORDO_TEST_SERVER"
            )
        self.program = found
        self._directory = tempfile.TemporaryDirectory(prefix="ordo-")
        log = Path(self._directory.name, "log")
        command = [found, "dev", "--output=json", f"--dir={self._directory.name}/data"]
        command += [f"--{listener}=127.0.0.1:0" for listener in ("listen", "http", "web")]
        with log.open("wb") as errors:
            self._process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=errors, env=_neutral_environment()
            )
        timer = threading.Timer(_START_MAX, self._process.kill)
        timer.start()
        try:
            assert self._process.stdout is not None
            line = self._process.stdout.readline()
            if not line.startswith(b"{"):
                raise RuntimeError(f"`{found} dev` did not start:\n{log.read_text(errors='replace')[-2000:]}")
            ready = json.loads(line)
        except BaseException:
            self.close()
            raise
        finally:
            timer.cancel()
        self.address: str = ready["cluster"]
        """The address for clients, as host:port."""
        self.console_url: str = ready["url"]

    def client(self) -> Client:
        """Creates a client that ignores the ORDO_ variables of the environment."""
        return Client(self.address, credentials=Credentials(), timeout=_CALL_MAX, min_incarnation=1)

    def blocking_client(self) -> blocking.Client:
        return blocking.Client(self.address, credentials=Credentials(), timeout=_CALL_MAX, min_incarnation=1)

    def environment(self) -> dict[str, str]:
        """The environment for a child process that is to use this server."""
        return {**_neutral_environment(), "ORDO_CLUSTER": self.address}

    def reset(self) -> None:
        """Deletes the interfaces of the tests, with their messages."""
        # Concurrent deletions share their disk writes.
        with self.blocking_client() as client, ThreadPoolExecutor(_DELETIONS_MAX) as pool:
            names = [interface.name for interface in client.admin.list_interfaces() if self._owns(interface)]
            list(pool.map(lambda name: client.admin.delete_interface(name, discard=True), names))

    def _owns(self, interface: Interface) -> bool:
        return True

    def close(self) -> None:
        """Stops the server and deletes its data."""
        with self._process:
            self._process.kill()
        self._directory.cleanup()

    def __enter__(self) -> DevServer:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


class RunningServer(DevServer):
    """Uses a server without TLS or roles that is already running. It has no `program` and no `console_url`.

    `reset` and `close` delete only the interfaces that were created with `client()` or `blocking_client()`.

    Args:
        address: HOST:PORT, or several separated by commas.
    """

    def __init__(self, address: str) -> None:
        self.address = address
        self._created: dict[str, UUID] = {}
        try:
            with blocking.Client(address, credentials=Credentials(), min_incarnation=1) as client:
                client.admin.list_interfaces(limit=1)
        except (OrdoError, ValueError) as error:
            raise RuntimeError(f"the server at {address!r} (ORDO_TEST_SERVER) cannot be used: {error}") from None

    def client(self) -> Client:
        client = super().client()
        client._cluster.created = self._created
        return client

    def blocking_client(self) -> blocking.Client:
        client = super().blocking_client()
        client._inner._cluster.created = self._created
        return client

    def _owns(self, interface: Interface) -> bool:
        # Someone else may have created the name again.
        return self._created.get(interface.name) == interface.interface_id

    def close(self) -> None:
        """Leaves the server running."""
        self.reset()


def _installed_program() -> str:
    """The wheel for Linux has the program. It is not on the PATH unless the virtual environment is activated."""
    for distribution in importlib.metadata.distributions(name="ordo"):
        for file in distribution.files or []:
            if file.name == "ordo" and (found := shutil.which(str(file.locate()))):
                return found
    return "ordo"


def _neutral_environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith("ORDO_")}
