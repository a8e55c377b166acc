"""Leader discovery, retries and the incarnation fence, against nodes whose responses are scripted."""

import asyncio
import contextlib
import socket
import threading
from collections import deque
from uuid import uuid4

import grpc
import pytest

import ordo
from ordo import _pb as pb

from support import PATIENCE, until


class Node(grpc.GenericRpcHandler):
    """Responds to each call about an interface or an order with its next scripted error, or else with success."""

    def __init__(self):
        self.errors = deque()
        self.calls = []
        self.incarnation = 1

    def fail(self, code, reason=None, **metadata):
        self.errors.append((code, reason, metadata))

    def service(self, details):
        is_scripted = details.method.endswith(("Interface", "Order"))
        return grpc.unary_unary_rpc_method_handler(self._respond) if is_scripted else None

    async def _respond(self, request, context):
        self.calls.append(dict(context.invocation_metadata()))
        await context.send_initial_metadata([("ordo-incarnation", str(self.incarnation))])
        if self.errors:
            code, reason, metadata = self.errors.popleft()
            status = pb.RpcStatus()
            if reason:
                info = pb.RpcErrorInfo(reason=reason, domain="ordo", metadata=metadata)
                status.details.add(type_url="/google.rpc.ErrorInfo", value=info.SerializeToString())
            await context.abort(code, "scripted", (("grpc-status-details-bin", status.SerializeToString()),))
        return b""


@pytest.fixture
async def nodes():
    """Two nodes, and a client that knows only the first."""
    async with contextlib.AsyncExitStack() as stack:
        first, second = Node(), Node()
        for node in (first, second):
            server = grpc.aio.server(handlers=[node])
            node.address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
            await server.start()
            stack.push_async_callback(server.stop, None)
        credentials = ordo.Credentials(token="secret")
        async with ordo.Client(first.address, credentials=credentials, timeout=PATIENCE, min_incarnation=1) as client:
            yield first, second, client


async def test_a_hint_is_followed_and_remembered(nodes):
    follower, leader, client = nodes
    follower.fail(grpc.StatusCode.UNAVAILABLE, "REASON_NOT_LEADER", leader=leader.address)
    await client.admin.delete_interface("a")
    await client.admin.delete_interface("b")
    assert (len(follower.calls), len(leader.calls)) == (1, 2)
    assert leader.calls[0]["authorization"] == "Bearer secret"


@pytest.mark.parametrize("reason", [None, "REASON_OUTCOME_UNKNOWN"])
async def test_after_an_unknown_outcome_a_read_is_repeated_and_a_change_is_not(nodes, reason):
    node, _, client = nodes
    node.fail(grpc.StatusCode.UNAVAILABLE, reason)
    with pytest.raises(ordo.OutcomeUnknownError):
        await client.admin.delete_interface("a")
    assert len(node.calls) == 1
    node.fail(grpc.StatusCode.UNAVAILABLE, reason)
    await client.admin.get_interface("a")
    assert len(node.calls) == 3


async def test_closing_the_client_leaves_an_unknown_outcome_unknown(nodes):
    node, _, client = nodes
    for _ in range(10_000):
        node.fail(grpc.StatusCode.UNAVAILABLE, "REASON_OUTCOME_UNKNOWN")
    finishing = asyncio.create_task(client.orders.finish("a", uuid4(), 1))
    await until(lambda: node.calls)
    await client.close()
    with pytest.raises(ordo.OutcomeUnknownError):
        await finishing


async def test_a_reason_of_a_newer_server_is_a_refusal(nodes):
    node, _, client = nodes
    node.fail(grpc.StatusCode.FAILED_PRECONDITION, "REASON_FROM_THE_FUTURE")
    with pytest.raises(ordo.RefusedError, match="scripted"):
        await client.admin.delete_interface("a")


async def test_a_node_from_before_a_restore_is_not_believed(nodes):
    old, restored, client = nodes
    restored.incarnation = 5
    old.fail(grpc.StatusCode.UNAVAILABLE, "REASON_NOT_LEADER", leader=restored.address)
    await client.admin.get_interface("a")
    assert client.incarnation == 5
    restored.fail(grpc.StatusCode.UNAVAILABLE, "REASON_NOT_LEADER", leader=old.address)
    await client.admin.get_interface("a")
    assert old.calls[-1]["ordo-incarnation"] == "5"
    assert len(restored.calls) == 3


async def test_the_follower_is_told_of_a_leader_until_it_responds(nodes):
    follower, leader, client = nodes
    leader.fail(grpc.StatusCode.UNAVAILABLE)
    client._cluster.learn = lambda address: None
    for _ in range(2):
        follower.fail(grpc.StatusCode.UNAVAILABLE, "REASON_NOT_LEADER", leader=leader.address)
    for _ in range(2):
        await client.admin.get_interface("a")
    assert [call.get("ordo-unreachable-leader") for call in follower.calls] == [None, leader.address]
    assert "ordo-unreachable-leader" not in leader.calls[-1]


@pytest.mark.parametrize("hangs", [False, True])
async def test_without_dns_the_last_addresses_are_used_and_errors_name_it(nodes, monkeypatch, request, hangs):
    node, _, _ = nodes
    answers = [socket.getaddrinfo("127.0.0.1", None) + socket.getaddrinfo("::ffff:127.0.0.1", None)]
    ended = threading.Event()
    request.addfinalizer(ended.set)

    def getaddrinfo(*arguments: object, **options: object) -> object:
        if answers:
            return answers.pop()
        ended.wait(None if hangs else 0)
        raise socket.gaierror("down")

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    address = node.address.replace("127.0.0.1", "localhost")
    async with ordo.Client(address, credentials=ordo.Credentials(), timeout=PATIENCE) as client:
        node.fail(grpc.StatusCode.UNAVAILABLE)  # The next try needs a new connection.
        await client.admin.get_interface("a")
    async with ordo.Client(address, credentials=ordo.Credentials(), timeout=0.5) as client:
        with pytest.raises(ordo.UnsentError, match=r"DNS .* localhost"):
            await client.admin.delete_interface("a")
