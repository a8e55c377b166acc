"""The measurements. Each adds samples to the figures, and its docstring is its help text."""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable
from signal import SIGKILL, SIGTERM
from statistics import median, quantiles
from time import monotonic

from processes import RunError, cpu_seconds, resident_mib
from scenario import ORDERS_A_SECOND, Site

Figures = defaultdict[str, list[float]]
QUIET_WARDS = 60
NEW_WARDS = 3
# Time for which orders go on after a disturbance seems to be over, in case it delays later ones.
AFTERMATH_SECONDS = 1


async def milliseconds(action: Awaitable[object]) -> float:
    began = monotonic()
    await action
    return (monotonic() - began) * 1000


async def usage(site: Site, figures: Figures, phase: str) -> None:
    followers = dict(site.processes.nodes)
    leader = followers.pop(await site.processes.leader())
    gateway, standby = site.processes.gateways.values()
    roles = {leader: "leader", gateway: "gateway", standby: "standby"}
    roles |= dict.fromkeys(followers.values(), "follower") | dict.fromkeys(site.processes.workers, "worker")
    before = {process: cpu_seconds(process) for process in roles}
    seconds = await milliseconds(asyncio.sleep(site.plan.seconds)) / 1000
    for process, role in roles.items():
        figures[f"{phase}_{role}_percent"].append(100 * (cpu_seconds(process) - before[process]) / seconds)
        figures[f"{phase}_{role}_mib"].append(resident_mib(process))


async def longest_delay(site: Site) -> float:
    """Milliseconds of the slowest order, among the probes that are sent now and the ordinary orders that follow."""
    async with site.traffic() as latencies:
        await site.probe()
        await asyncio.sleep(AFTERMATH_SECONDS)
    return max(latencies)


async def idle(site: Site, figures: Figures) -> None:
    """CPU and memory of each process, without orders"""
    await usage(site, figures, "idle")


async def latency(site: Site, figures: Figures) -> None:
    """an order on a quiet interface, one on a busy one, and the latter's acceptance, which is one commit"""
    quiet = []
    busy = []
    await site.deliver(0)
    for number in range(1, QUIET_WARDS + 1):
        await asyncio.sleep(1 / ORDERS_A_SECOND)
        quiet.append((await site.deliver(number * (site.plan.interfaces - 1) // QUIET_WARDS)).filed_ms)
        await asyncio.sleep(1 / ORDERS_A_SECOND)
        busy.append(await site.deliver(0))
    figures["quiet_ms"].append(median(quiet))
    figures["busy_ms"].append(median(order.filed_ms for order in busy))
    figures["commit_ms"].append(median(order.accepted_ms for order in busy))


async def day(site: Site, figures: Figures) -> None:
    """CPU, memory and latency with ordinary orders"""
    async with site.traffic() as latencies:
        await usage(site, figures, "day")
    figures["day_p50_ms"].append(median(latencies))
    figures["day_p99_ms"].append(quantiles(latencies, n=100, method="inclusive")[98])


async def new(site: Site, figures: Figures) -> None:
    """the first order of an interface that was just created"""
    for ward in range(site.plan.interfaces, site.plan.interfaces + NEW_WARDS):
        await site.create([ward])
        figures["new_interface_ms"].append((await site.deliver(ward)).filed_ms)


async def gateways(site: Site, figures: Figures) -> None:
    """the slowest order when a gateway is stopped, joins, is killed or starts alone, and the time to stop"""
    stop = site.processes.stop_oldest_gateway
    for _ in range(site.plan.restarts):
        stop_ms, takeover_ms = await asyncio.gather(milliseconds(stop(SIGTERM)), longest_delay(site))
        figures["stop_ms"].append(stop_ms)
        figures["takeover_ms"].append(takeover_ms)
        await site.start_gateway()
        figures["join_ms"].append(await longest_delay(site))
        await stop(SIGKILL)
        figures["takeover_after_kill_ms"].append(await longest_delay(site))
        await stop(SIGTERM)
        await site.start_gateway()
        figures["start_ms"].append(await longest_delay(site))
        await site.start_gateway()
        figures["join_ms"].append(await longest_delay(site))


async def failover(site: Site, figures: Figures) -> None:
    """the slowest order after the leader is killed"""
    processes = site.processes
    for _ in range(site.plan.kills):
        leader = await processes.leader()
        async with site.traffic() as latencies:
            await asyncio.sleep(AFTERMATH_SECONDS)
            processes.nodes.pop(leader).kill()
            await site.probe()
            await asyncio.sleep(AFTERMATH_SECONDS)
        figures["failover_ms"].append(max(latencies))
        await processes.start_node(leader)
        await processes.ordo(f"cluster can-stop {await processes.leader()} --wait 2m")


async def hold(site: Site, figures: Figures) -> None:
    """the commands that hold and resume all destinations"""
    ordo = site.processes.ordo
    async with site.traffic():
        figures["hold_ms"].append(await milliseconds(ordo("delivery hold --prefix in/")))
        held = await site.send_probes()
        await asyncio.sleep(AFTERMATH_SECONDS)
        for order in held:
            if order.filed.is_set():
                raise RunError(f"{order} was filed during a hold")
        figures["resume_ms"].append(await milliseconds(ordo("delivery resume --prefix in/ --operator-holds")))


async def rate(site: Site, figures: Figures) -> None:
    """the most orders per second"""
    figures["msgs_s"].append(await site.flood(max(site.plan.messages, site.plan.interfaces)))


# In the order in which they run: those that need a quiet site come first.
MEASUREMENTS = {measure.__name__: measure for measure in (idle, latency, day, new, gateways, failover, hold, rate)}
