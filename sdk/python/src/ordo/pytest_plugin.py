"""Fixtures that pytest loads when this package is installed. The server starts only if a test uses one."""

from collections.abc import Iterator

import pytest

from . import blocking
from ._credentials import variable
from .testing import DevServer, RunningServer


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--ordo-program", help="the Ordo program; default: ORDO_PROGRAM, the wheel's, or on the PATH")


@pytest.fixture(scope="session")
def ordo_session_server(request: pytest.FixtureRequest) -> Iterator[DevServer]:
    """One `ordo dev` for the whole session, or the running server at ORDO_TEST_SERVER."""
    program = request.config.getoption("--ordo-program")
    address = variable("ORDO_TEST_SERVER")
    with RunningServer(address) if address and not program else DevServer(program) as server:
        yield server


@pytest.fixture
def ordo_server(ordo_session_server: DevServer) -> Iterator[DevServer]:
    """The session's server. The test's interfaces are deleted after it."""
    yield ordo_session_server
    ordo_session_server.reset()


@pytest.fixture
def ordo_client(ordo_server: DevServer) -> Iterator[blocking.Client]:
    """A blocking client of `ordo_server`. Its workers, consumers and producers are stopped after the test."""
    client = ordo_server.blocking_client()
    yield client
    client.close(timeout=5)
