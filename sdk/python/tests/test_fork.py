"""Each case is a program of its own, because gRPC runs in the process of the tests."""

import contextlib
import http.client
import socket
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

import ordo
from ordo.testing import DevServer

from support import PATIENCE

# If gRPC is running, its own fork handlers sometimes abort the child, whatever that does.
NO_FORK_HANDLERS = {"GRPC_ENABLE_FORK_SUPPORT": "0"}
PRELUDE = f"""
import asyncio, functools, gc, multiprocessing, os, sys, ordo, ordo.blocking

# The default limits of 10 s are too short for a loaded machine.
Client = functools.partial(ordo.blocking.Client, timeout={PATIENCE})
ordo._fork._STOP_MAX = {PATIENCE}

def send(producer):
    print(producer.send("a", "x").sequence, flush=True)

def send_with_new_client():
    with Client() as client:
        send(client.producer())

def in_child(function):
    child = multiprocessing.get_context("fork").Process(target=function)
    child.start()
    child.join()
    assert child.exitcode == 0, child.exitcode

def refused(function):
    try:
        function()
    except RuntimeError as error:
        assert "only after the fork" in str(error) and "spawn" in str(error), error
        print("refused", flush=True)
"""


@pytest.fixture(autouse=True)
def interface(ordo_client: ordo.blocking.Client) -> None:
    ordo_client.admin.create_interface("a")


def run(server: DevServer, program: str, **variables: str) -> list[str]:
    command = [sys.executable, "-c", PRELUDE + textwrap.dedent(program)]
    return subprocess.check_output(command, env=server.environment() | variables, text=True, timeout=PATIENCE).split()


def test_an_unused_client_works_in_each_process_under_its_own_identity(ordo_server: DevServer) -> None:
    program = """
        client = Client()
        producer, consumer = client.producer(), client.consumer()

        def use():
            with client, consumer:
                send(producer)
                print(producer._inner._queues.session, consumer._inner._id.hex(), flush=True)

        in_child(use)
        in_child(use)
        use()
    """
    printed = run(ordo_server, program)
    assert printed[::3] == ["1", "2", "3"]
    assert len(set(printed)) == 9


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows that gRPC has stopped")
def test_a_new_client_works_if_the_parent_has_closed_its_own(ordo_server: DevServer) -> None:
    program = """
        with Client() as client:
            client.admin.get_interface("a")
            producer = client.producer()
            send(producer)
        in_child(send_with_new_client)
        send_with_new_client()
    """
    assert run(ordo_server, program) == ["1", "2", "3"]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows that gRPC has stopped")
def test_a_thread_that_another_library_started_in_a_handler_is_not_taken_for_grpc(ordo_server: DevServer) -> None:
    program = """
        import ctypes

        with Client() as client:
            send(client.producer())
            consumer = client.consumer()

            @consumer.on("a")
            def start_native_thread(delivery):
                libc = ctypes.CDLL(None)
                assert libc.pthread_create(ctypes.byref(ctypes.c_ulong()), None, libc.pause, None) == 0
                consumer.stop()

            consumer.run()
        in_child(send_with_new_client)
    """
    assert run(ordo_server, program) == ["1", "2"]


def test_a_client_in_use_makes_the_child_fail_at_once_and_is_not_harmed(ordo_server: DevServer) -> None:
    program = """
        client = Client()
        client.admin.get_interface("a")
        producer = client.producer()
        send(producer)
        if os.fork() == 0:
            refused(lambda: send(producer))
            refused(client.admin.list_interfaces)
            refused(send_with_new_client)
            refused(lambda: asyncio.run(ordo.Client().admin.list_interfaces()))
            producer.close()
            client.close()
            del client, producer
            gc.collect()
            sys.exit()
        assert os.wait()[1] == 0
        send(producer)
        client.close()
    """
    assert run(ordo_server, program, **NO_FORK_HANDLERS) == ["1", *["refused"] * 4, "2"]


def test_an_inherited_asyncio_client_fails_at_once(ordo_server: DevServer) -> None:
    program = """
        async def main():
            async with ordo.Client() as client:
                producer = client.producer()
                await producer.send("a", "x")

                def use():
                    refused(lambda: asyncio.run(producer.send("a", "x")))
                    asyncio.run(client.close())

                in_child(use)
                print((await producer.send("a", "x")).sequence)

        asyncio.run(main())
    """
    assert run(ordo_server, program, **NO_FORK_HANDLERS) == ["refused", "2"]


@pytest.mark.parametrize("options", [[], ["--preload"]])
def test_gunicorn_serves_with_a_producer_at_module_level(
    ordo_server: DevServer, tmp_path: Path, options: list[str]
) -> None:
    program = """
        producer = Client().producer()

        def application(environment, start_response):
            start_response("200 OK", [])
            return [b"%d %d" % (producer.send("a", "x").sequence, os.getpid())]
    """
    (tmp_path / "shop.py").write_text(PRELUDE + textwrap.dedent(program))
    environment = ordo_server.environment()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", "gunicorn", "--workers=2", "--timeout=0", f"--bind=fd://{listener.fileno()}"]
        command += ["--no-control-socket", "--graceful-timeout=0"]
        with subprocess.Popen(
            [*command, *options, "shop"], cwd=tmp_path, env=environment, pass_fds=[listener.fileno()]
        ) as server:
            try:
                first, second = (http.client.HTTPConnection(*listener.getsockname(), PATIENCE) for _ in range(2))
                with contextlib.closing(first), contextlib.closing(second):
                    # One worker waits for this connection's request, so the other must serve the second.
                    first.connect()
                    answers = []
                    for web in second, first:
                        web.request("GET", "/")
                        answers.append(web.getresponse().read().split())
                assert [sequence for sequence, _ in answers] == [b"1", b"2"]
                assert len({process for _, process in answers}) == 2
            finally:
                server.terminate()


def test_the_parent_warns_because_the_child_may_crash(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("GRPC_ENABLE_FORK_SUPPORT", raising=False)
    grpc = ordo._fork.Grpc()
    grpc.before_fork()
    assert "forking" not in caplog.text
    grpc.opening(caplog)
    grpc.before_fork()
    assert "may crash; use Ordo only after the fork" in caplog.text
