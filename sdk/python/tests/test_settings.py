"""Settings, input checks and the copies of the protocol's types. None of it needs a server."""

import dataclasses
import enum
import inspect
import math
import os
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest

import ordo
from ordo import _model, _pb
from ordo._credentials import CredentialFiles

from support import SECRET

if TYPE_CHECKING:
    from ordo import Assignment


@pytest.fixture(autouse=True)
def _clean_environment(monkeypatch):
    for name in list(os.environ):
        if name.startswith("ORDO_"):
            monkeypatch.delenv(name)


@pytest.mark.parametrize(
    ("call", "text"),
    [
        (lambda: ordo.Client(""), "the address '' is invalid"),
        (lambda: ordo.Client([]), "addresses: give at least one"),
        (lambda: ordo.Client("localhost"), "allowed: HOST:PORT"),
        (lambda: ordo.Client("localhost:65536"), "allowed: HOST:PORT"),
        (lambda: ordo.Client("https://localhost:7400"), "https needs one"),
        (lambda: ordo.Client(timeout=0), "timeout: 0 s is out of range"),
        (lambda: ordo.Client(timeout=math.nan), "timeout: nan s is out of range"),
        (lambda: ordo.Client().worker(concurrency=0), "concurrency: 0 is out of range; allowed: 1 to 100000"),
        (lambda: ordo.Client().worker().stage(""), "stage: has 0 bytes"),
        (lambda: ordo.Client().worker().stage("a")(lambda: None), "must take one argument"),
        (lambda: ordo.Client().worker().start(), "at least one stage"),
        (lambda: ordo.Client().producer(on_refusal="drop"), "on_refusal: 'drop' is invalid"),
        (lambda: ordo.Client().consumer().on(), "interfaces: give at least one"),
        (lambda: ordo.Client().consumer().subscribe("a", None), "handler: expected a function"),
        (lambda: ordo.Client().consumer(on_error=ordo.Client.close), "on_error: expected a plain function"),
        (lambda: ordo.run(), "services: give at least one"),
        (lambda: ordo.run([ordo.Client().worker()]), "services: expected workers or consumers"),
        (lambda: ordo.Client(credentials=SECRET), "credentials: expected ordo.Credentials, got str"),
        (lambda: ordo.Credentials(cert="a.crt"), "give both or neither"),
        (lambda: ordo.Credentials(cert="a.crt", key_file="a.key"), "ca: is required"),
        (lambda: ordo.Credentials(token="a", token_file="b"), "give only one"),
        (lambda: ordo.Client(credentials=ordo.Credentials(ca=__file__)), "has no certificate in PEM format"),
        (lambda: ordo.Client(credentials=ordo.Credentials(token=f"{SECRET} b")), "expected one token"),
        (lambda: ordo.Client(credentials=ordo.Credentials(token_file=SECRET)), "token_file: cannot read the file"),
        (lambda: ordo.Outcome.complete({"name": SECRET}), "payload: expected bytes or str, got dict"),
        (lambda: ordo.Outcome.complete(f"{SECRET}\ud800"), "payload: contains a surrogate"),
        (lambda: ordo.Outcome.complete(headers={"a": SECRET.encode()}), "header value: expected str"),
        (lambda: ordo.Outcome.complete(destinations=[]), "destinations: give at least one"),
        (lambda: ordo.Outcome.complete(destinations=iter(())), "destinations: give at least one"),
        (lambda: ordo.Outcome.defer(-1), "after: -1 s is out of range"),
        (lambda: ordo.Position.parse(""), "allowed: UUID/INCARNATION/SEQUENCE"),
    ],
)
def test_bad_input_is_named_without_its_contents(call, text):
    with pytest.raises((TypeError, ValueError)) as raised:
        call()
    assert text in str(raised.value)
    assert SECRET not in str(raised.value)


def test_a_handler_may_be_annotated_with_a_type_that_only_type_checkers_import():
    def handle(work: Assignment) -> None: ...

    assert ordo.Client().worker().stage("a")(handle) is handle


@pytest.mark.parametrize("kind", [ordo.Client, ordo.blocking.Client, ordo.Subscription])
def test_a_constructor_that_names_such_a_type_has_a_signature(kind):
    assert inspect.signature(kind).parameters


def test_a_token_is_sent_in_plaintext_only_to_loopback_unless_allowed():
    # Creating a client does not connect.
    credentials = ordo.Credentials(token=SECRET)
    assert SECRET not in repr(credentials)
    ordo.Client("localhost:7400,127.0.0.2:7400,[::1]:7400", credentials=credentials)
    with pytest.raises(ValueError, match="not sent in plaintext"):
        ordo.Client("node.invalid:7400", credentials=credentials)
    ordo.Client("node.invalid:7400", credentials=dataclasses.replace(credentials, allow_plaintext=True))


def test_the_environment_has_the_names_of_the_command_line(monkeypatch):
    monkeypatch.setenv("ORDO_CLUSTER", "127.0.0.1:1, 127.0.0.1:2")
    monkeypatch.setenv("ORDO_TOKEN", SECRET)
    monkeypatch.setenv("ORDO_CA", "")
    monkeypatch.setenv("ORDO_MIN_INCARNATION", "7")
    assert ordo.Credentials.from_environment() == ordo.Credentials(token=SECRET)
    assert repr(ordo.Client()) == "<ordo.Client addresses=['127.0.0.1:1', '127.0.0.1:2']>"
    assert ordo.Client().incarnation == 7
    monkeypatch.setenv("ORDO_MIN_INCARNATION", "many")
    with pytest.raises(ValueError, match="ORDO_MIN_INCARNATION: 'many'"):
        ordo.Client()


def test_a_token_file_is_read_again_and_an_unusable_one_is_ignored(tmp_path, caplog):
    path = tmp_path / "token"
    path.write_text("first\n")
    files = CredentialFiles(ordo.Credentials(token_file=path))
    path.write_text("")
    assert [files.reload().token, files.reload().token] == ["first", "first"]
    assert caplog.text.count("the previous credentials stay in use") == 1
    path.write_text("second")
    assert files.reload().token == "second"


def test_a_long_reason_is_cut_between_characters():
    assert ordo.Outcome.reject("€" * 1000) == ordo.Outcome.reject("€" * 341)
    assert ordo.Outcome.reject("€" * 341) != ordo.Outcome.reject("€" * 340)


def test_a_position_covers_only_its_own_history():
    position = ordo.Position(uuid4(), 2, 10)
    assert ordo.Position.parse(str(position)) == position
    assert position.covers(position)
    assert not position.covers(dataclasses.replace(position, sequence=11))
    assert not position.covers(dataclasses.replace(position, incarnation=1, sequence=1))
    assert not position.covers(dataclasses.replace(position, interface_id=uuid4()))


PUBLIC = [getattr(ordo, name) for name in ordo.__all__]


def test_enumerations_match_the_protos_and_accept_newer_values():
    kinds = [kind for kind in PUBLIC if isinstance(kind, enum.EnumMeta)]
    assert ordo.Reason in kinds
    for kind in kinds:
        values = _pb.DESCRIPTOR.enum_types_by_name[kind.__name__].values
        prefix = values[0].name.removesuffix("UNSPECIFIED")
        assert {prefix + member.name: member.value for member in kind} == {v.name: v.number for v in values}
        assert kind(999).name == "UNKNOWN_999"
        assert kind(999) is kind(999)


@pytest.mark.parametrize("kind", [ordo.InterfaceConfig, ordo.StageConfig, ordo.DestinationConfig, ordo.FailurePolicy])
def test_configurations_have_every_field_so_that_an_update_loses_none(kind):
    fields = _pb.DESCRIPTOR.message_types_by_name[kind.__name__].fields_by_name
    assert {field.name for field in dataclasses.fields(kind)} == set(fields)


def test_a_bad_configuration_value_is_named():
    config = ordo.InterfaceConfig(stages=[ordo.StageConfig("a", lease_ms=-1)])
    with pytest.raises(ValueError, match=r"config\.stages\.lease_ms: -1"):
        _model.to_wire(config, _pb.InterfaceConfig(), "config")


def test_keepalive_has_the_same_limit_in_every_version_of_grpc() -> None:
    options = dict(ordo._connection._OPTIONS)
    assert options["grpc.http2.ping_timeout_ms"] == options["grpc.keepalive_timeout_ms"]


@pytest.mark.parametrize(
    ("config", "last_of_0_2"),
    [
        (ordo.InterfaceConfig(), 18),
        (ordo.StageConfig("a"), 9),
        (ordo.DestinationConfig("a"), 6),
        (ordo.FailurePolicy(), 2),
    ],
)
def test_no_setting_newer_than_version_0_2_is_sent_unless_the_program_has_set_it(
    config: object, last_of_0_2: int
) -> None:
    wire = getattr(_pb, type(config).__name__)()
    _model.to_wire(config, wire, "config")
    for field in wire.DESCRIPTOR.fields:
        if field.number > last_of_0_2:
            assert getattr(config, field.name) is None
            assert not wire.HasField(field.name)  # Raises for a field that cannot be left out.
