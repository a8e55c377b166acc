from collections.abc import AsyncIterator

import pytest

import ordo
from ordo.testing import DevServer

from support import Proxy


@pytest.fixture
async def client(ordo_server: DevServer) -> AsyncIterator[ordo.Client]:
    client = ordo_server.client()
    yield client
    await client.close(timeout=0)


@pytest.fixture
async def proxy(ordo_server: DevServer) -> AsyncIterator[Proxy]:
    async with Proxy(ordo_server.address) as proxy:
        yield proxy
