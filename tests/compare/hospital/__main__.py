"""Measures a site of three nodes, two gateways and MLLP laboratories, and prints lists of samples as JSON.

Every interface first carries an order, and then the site rests. With several laboratories, a stage routes each order
to one. The exit status is 1 if an order is lost, altered, out of order, or repeated without a mark.
The data goes to TMPDIR, which should be on a disk.
"""

import argparse
import asyncio
import gc
import json
import shutil
import sys
import tempfile
from collections import defaultdict
from functools import partial
from pathlib import Path

from measurements import MEASUREMENTS, Figures
from processes import Processes, RunError, number
from scenario import Site


def parse_plan() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python3 tests/compare/hospital",
        description=__doc__,
        epilog="measurements:\n" + "\n".join(f"  {name:10}{step.__doc__}" for name, step in MEASUREMENTS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("program", metavar="ORDO")
    parser.add_argument("measurements", metavar="MEASUREMENT", nargs="+", choices=MEASUREMENTS)
    parser.add_argument("--whole", action="store_true", help="the three stages and the safe preset of `tests/run day`")
    for option, default, least, most, meaning in (
        ("--interfaces", 25_000, 100, 100_000, "one for each ward"),
        ("--laboratories", 16, 1, 16, "destinations of each interface"),
        ("--connections", 4, 1, 100, "connections to each laboratory"),
        ("--rest", 70, 0, 600, "seconds without orders before the measurements"),
        ("--seconds", 20, 1, 600, "length of `idle` and of `day`"),
        ("--restarts", 3, 1, 50, "rounds of `gateways`"),
        ("--kills", 5, 1, 50, "rounds of `failover`"),
        ("--messages", 0, 0, 1_000_000, "orders before the rest, and in `rate`; at least one for each interface"),
    ):
        parser.add_argument(
            option, type=partial(number, least, most), default=default, metavar="N", help=f"{meaning} ({default})"
        )
    plan = parser.parse_args()
    if not shutil.which(plan.program):
        parser.error(f"{plan.program!r} is not a program")
    return plan


async def measure(site: Site) -> Figures:
    figures: Figures = defaultdict(list)
    await site.open()
    figures["first_msgs_s"].append(await site.flood(max(site.plan.messages, site.plan.interfaces)))
    await asyncio.sleep(site.plan.rest)
    for name, step in MEASUREMENTS.items():
        if name in site.plan.measurements:
            await step(site, figures)
    await site.probe()
    await site.check_repeats()
    figures["laboratories_served"].append(len({order.laboratory for order in site.ledger.orders if order.filed_ms}))
    figures["marked_repeats"].append(len(site.ledger.repeats))
    return figures


async def run(plan: argparse.Namespace, directory: Path) -> Figures:
    site = Site(plan, Processes(plan.program, directory))
    return await site.processes.supervise(measure(site), site.ledger.check)


def main() -> None:
    plan = parse_plan()
    directory = Path(tempfile.mkdtemp(prefix="ordo-hospital-"))
    # The collector's pauses grow with the ledger, and would count as Ordo's latency.
    gc.disable()
    try:
        print(json.dumps(asyncio.run(run(plan, directory))))
    except RunError as error:
        sys.exit(f"tests/compare/hospital: {error}; the logs are in {directory}")
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
