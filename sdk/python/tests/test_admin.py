"""Administrative calls, orders and watches."""

import asyncio
import dataclasses
from uuid import uuid4

import pytest

import ordo
from ordo import _admin

from support import SECRET, checkpoint_reaches, dead_letter, receive, send, until


async def test_an_interface_is_created_changed_and_deleted(client):
    admin = client.admin.on_behalf_of("tester", "a test")
    config = ordo.InterfaceConfig(
        window=7, on_failure=ordo.FailurePolicy(ordo.FailureAction.HOLD, hold_ms=60_000), indexed_headers=["mrn"]
    )
    created = await admin.create_interface("a", config, stages=[ordo.StageConfig("s", max_attempts=9)])
    assert (created.config.on_failure, created.config.stages[0].max_attempts) == (config.on_failure, 9)
    with pytest.raises(ordo.RefusedError) as raised:
        await admin.create_interface("a")
    assert raised.value.reason is ordo.Reason.INTERFACE_EXISTS
    assert (await admin.create_interface("a", exist_ok=True)).interface_id == created.interface_id

    assert (await admin.pause_interface("a")).config.paused
    assert (await admin.drain_interface("a")).config.draining
    resumed = await admin.resume_interface("a")
    assert resumed.config == created.config
    assert (await admin.resume_interface("a")).config_version == resumed.config_version

    wider = dataclasses.replace(resumed.config, window=8)
    with pytest.raises(ordo.RefusedError) as raised:
        await admin.update_interface("a", wider, config_version=created.config_version)
    assert raised.value.reason is ordo.Reason.CONFIG_VERSION
    assert (await admin.update_interface("a", wider, config_version=resumed.config_version)).config == wider

    await admin.delete_interface("a")
    with pytest.raises(ordo.RefusedError) as raised:
        await admin.get_interface("a")
    assert raised.value.reason is ordo.Reason.UNKNOWN_INTERFACE


async def test_an_interface_continues_an_old_numbering_under_a_hold_and_is_switched_back(client):
    admin = client.admin
    created = await admin.create_interface("a", held=True, first_sequence=7)
    assert (created.first_sequence, created.last_sequence) == (7, 6)
    assert created.destinations[0].operator_hold.reason == "created held"

    received = []
    async with client.consumer() as consumer:
        last_of_old_system = ordo.Position(created.interface_id, created.incarnation, 6)
        subscription = consumer.subscribe("a", received.append, position=last_of_old_system)
        await until(lambda: subscription.state == "granted")
        first = 5_000_000_000
        assert (await admin.set_first_sequence("a", first)).first_sequence == first
        assert (await send(client, "a", "1"))[0].sequence == first
        assert (await admin.get_interface("a")).destinations[0].in_flight == 0
        assert (await admin.end_delivery_hold("a")).destinations[0].operator_hold is None
        await checkpoint_reaches(client, "a", first)
    assert [delivery.sequence for delivery in received] == [first]
    with pytest.raises(ordo.RefusedError):
        await admin.set_first_sequence("a", 9)

    held = (await admin.hold_delivery("a", "default", reason="Umzug")).destinations[0]
    assert held.operator_hold.reason == "Umzug"
    await admin.end_delivery_hold("a", "default", turn=held.turn)
    await admin.drain_interface("a")
    assert (await admin.switch_back("a")).forwarding
    over = await admin.switch_over("a")
    assert (over.forwarding, over.destinations[0].operator_hold.reason) == (False, "switched over")


async def test_the_first_sequence_is_at_least_1(client):
    with pytest.raises(ValueError, match="first_sequence"):
        await client.admin.create_interface("a", first_sequence=0)
    assert (await client.admin.create_interface("a")).first_sequence == 1


async def test_an_update_keeps_final_rejections_unless_it_sets_on_reject(client: ordo.Client) -> None:
    def config(on_reject: ordo.OnReject | None) -> ordo.InterfaceConfig:
        stage, to = ordo.StageConfig("s", on_reject=on_reject), ordo.DestinationConfig("d", on_reject=on_reject)
        return ordo.InterfaceConfig(stages=[stage], destinations=[to], keep_payload_hours=1, keep_original=True)

    interface = await client.admin.create_interface("a", config(ordo.OnReject.FINAL))
    for given, expected in (None, ordo.OnReject.FINAL), (ordo.OnReject.FAIL, None):
        interface = await client.admin.update_interface("a", config(given), config_version=interface.config_version)
        assert interface.config.stages[0].on_reject is interface.config.destinations[0].on_reject is expected


async def test_a_first_sequence_can_be_pending_and_a_hold_is_ended_by_its_reason(client: ordo.Client) -> None:
    admin, config = client.admin, ordo.InterfaceConfig(keep_original=True, managed_by="x", keep_id_hours=48)
    assert (await admin.create_interface("a", config, held=True, first_sequence_pending=True)).first_sequence_pending
    numbered = await admin.set_first_sequence("a", 9)
    assert not numbered.first_sequence_pending
    kept = await admin.update_interface("a", ordo.InterfaceConfig(), config_version=numbered.config_version)
    assert (kept.config.keep_original, kept.config.managed_by, kept.config.keep_id_hours) == (True, "x", 48)
    assert len((await admin.hold_delivery("a", reason="downtime")).destinations[0].operator_holds) == 2
    (left,) = (await admin.end_delivery_hold("a", reason="created held")).destinations[0].operator_holds
    assert left.reason == "downtime"


async def test_the_safe_preset_yields_to_other_settings_and_weakens_nothing(client: ordo.Client) -> None:
    def settings(interface: ordo.Interface) -> tuple[object, ...]:
        it = interface.config
        policies = [destination.on_failure for destination in it.destinations]
        return it.breaker_failures, it.hold_key, it.keep_payload_hours, it.keep_original, *policies

    admin = client.admin
    halt, hold_key = ordo.FailurePolicy(ordo.FailureAction.HALT), ordo.FailurePolicy(ordo.FailureAction.HOLD_KEY)
    assert settings(await admin.create_interface("a", safe=True)) == (5, True, 168, True, hold_key)

    config = ordo.InterfaceConfig(breaker_failures=0, keep_payload_hours=24, keep_original=False)
    skipping = ordo.DestinationConfig("x", on_failure=ordo.FailurePolicy())
    weak = await admin.create_interface("b", config, destinations=[skipping, "y"], safe=True)
    assert settings(weak) == (0, True, 24, None, None, hold_key)
    updated = await admin.update_interface("b", weak.config, config_version=weak.config_version, safe=True)
    assert settings(updated) == (5, True, 168, True, hold_key, hold_key)

    config = ordo.InterfaceConfig(breaker_failures=9, keep_payload_hours=720, on_failure=halt)
    halting = ordo.DestinationConfig("default", on_failure=halt)
    strict = await admin.create_interface("c", config, destinations=[halting], safe=True)
    updated = await admin.update_interface("c", ordo.InterfaceConfig(), config_version=strict.config_version, safe=True)
    assert settings(strict) == settings(updated) == (9, False, 720, True, halt)


async def test_a_default_that_is_turned_off_stays_off(client: ordo.Client) -> None:
    def settings(interface: ordo.Interface) -> tuple[object, ...]:
        it = interface.config
        return it.breaker_failures, it.destinations[0].max_losses, it.keep_payload_hours, it.keep_original

    admin = client.admin
    assert settings(await admin.create_interface("a")) == (5, 3, 24, True)
    config = ordo.InterfaceConfig(breaker_failures=0, keep_payload_hours=0)
    off = await admin.create_interface("b", config, destinations=[ordo.DestinationConfig("x", max_losses=0)])
    config = dataclasses.replace(off.config, window=9)
    updated = await admin.update_interface("b", config, config_version=off.config_version)
    assert settings(off) == settings(updated) == settings(await admin.pause_interface("b")) == (0, 0, 0, None)


async def test_a_live_update_with_a_mask_changes_only_the_stages(client):
    created = await client.admin.create_interface("a", ordo.InterfaceConfig(window=77), stages=["s"])
    await send(client, "a", "1")
    config = ordo.InterfaceConfig(stages=[ordo.StageConfig("t")])
    options = {"config_version": created.config_version, "update_mask": "stages.name"}
    with pytest.raises(ordo.RefusedError, match="live"):
        await client.admin.update_interface("a", config, **options)
    changed = await client.admin.update_interface("a", config, live=True, **options)
    assert (changed.config.stages[0].name, changed.config.window, changed.stages_from_sequence) == ("t", 77, 2)


async def test_kept_headers_stay_until_an_update_names_others(client):
    interface = await client.admin.create_interface("a", ordo.InterfaceConfig(kept_headers=["ward", "bed"]))
    for given, expected in [(None, ("ward", "bed")), ("ward", ("ward",)), ([], ())]:
        config = dataclasses.replace(interface.config, kept_headers=given)
        interface = await client.admin.update_interface("a", config, config_version=interface.config_version)
        assert (interface.config.kept_headers or ()) == expected


async def test_lists_continue_over_pages(client, monkeypatch):
    monkeypatch.setattr(_admin, "_PAGE", 2)
    names = [f"in/{number}" for number in range(5)]
    await asyncio.gather(*(client.admin.create_interface(name) for name in [*names, "out"]))
    assert [it.name for it in await client.admin.list_interfaces("in/")] == names
    assert [it.name for it in await client.admin.list_interfaces(after="in/0", limit=3)] == names[1:4]


async def test_dead_letters_are_found_explained_redriven_and_discarded(client, monkeypatch):
    admin = client.admin
    await admin.create_interface("a", stages="s")
    accepted = await client.producer().send("a", SECRET, key=SECRET, headers={"name": SECRET})
    await send(client, "a", "23")
    why = await admin.why("a")
    assert (why.head.sequence, why.workers) == (1, 0)
    assert why.sentences
    assert (await admin.get_message("a", accepted.message_id)).status is ordo.MessageStatus.PENDING

    worker = client.worker()
    worker.stage("s")(lambda work: ordo.Outcome.reject("bad"))
    async with worker:
        await receive(client, "a", 3)
    details = await admin.get_dead_letter("a", 1)
    assert (details.payload, details.headers) == (SECRET.encode(), {"name": SECRET})
    assert details.dead_letter == await dead_letter(client, "a")
    assert SECRET not in f"{details}{why}"

    async def reported():
        return ordo.ProblemKind.DEAD_LETTERS in [problem.kind for problem in await admin.problems()]

    await until(reported)
    monkeypatch.setattr(_admin, "_PAGE", 2)
    assert [row.sequence for row in await admin.list_dead_letters("a", stage="s")] == [1, 2, 3]
    await admin.discard_dead_letter("a", 2)
    redrive = await admin.redrive_dead_letter("a", 3)
    assert (redrive.sequence, redrive.in_place) == (4, False)
    assert (await admin.get_message("a", 4)).origin == 3
    with pytest.raises(ordo.RefusedError) as raised:
        await admin.get_dead_letter("a", 2)
    assert raised.value.reason is ordo.Reason.UNKNOWN_DEAD_LETTER


async def test_the_cluster_status_names_the_leader(client, ordo_server):
    status = await client.admin.cluster_status()
    assert [(node.role, node.public_address) for node in status.nodes] == [(ordo.NodeRole.LEADER, ordo_server.address)]


async def test_an_order_can_be_continued_and_arrives_as_one_message(client):
    await client.admin.create_interface("a")
    orders, order_id, abandoned = client.orders, uuid4(), uuid4()
    await orders.begin("a", abandoned)
    assert await orders.abandon("a", abandoned) is None
    await orders.begin("a", order_id, key="k")
    await orders.add("a", order_id, {"z": "1"})
    assert (await orders.add("a", order_id, {"z": "1", "y": b"\xff"})).items == 2
    assert await orders.item_keys("a", order_id) == ["z", "y"]
    assert [(it.order_id, it.items) for it in await orders.list_open("a")] == [(order_id, 2)]
    with pytest.raises(ordo.RefusedError):
        await orders.finish("a", order_id, 3)
    assert [await orders.finish("a", order_id, 2), await orders.finish("a", order_id, 2)] == [1, 1]
    await send(client, "a", ["not an order"])
    order, other = await receive(client, "a", 2)
    assert list(order.items().items()) == [("z", b"1"), ("y", b"\xff")]
    with pytest.raises(ValueError, match="not an order"):
        other.items()


async def test_a_watch_survives_canceled_waits_and_reconnects_and_resumes_from_a_cursor(client, proxy):
    await client.admin.create_interface("a")
    async with proxy.client() as proxied, proxied.watch("a") as watch:
        waiting = asyncio.ensure_future(anext(watch))
        await asyncio.sleep(0)
        waiting.cancel()
        proxy.cut()
        accepted = await send(client, "a", "123")
        await receive(client, "a", 3)
        events = [await anext(watch) for _ in accepted]
    assert [event.message_id for event in events] == [each.message_id for each in accepted]
    assert {event.kind for event in events} == {ordo.WatchEventKind.DELIVERED}
    assert [event async for event in watch] == []
    assert await anext(client.watch("a", cursor=events[1].cursor)) == events[2]
    with pytest.raises(ordo.RefusedError, match="cursor"):
        await anext(client.watch("a", cursor="nonsense"))
