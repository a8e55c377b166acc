"""Times each way of calling Ordo on a small input and on one ten times as large, each with three new nodes.

A row has the items per second, including the program's start, and the program's peak memory. For HTTP and webhooks,
that program is `ordo web` or the gateway, and this script is its peer. The exit status is 1 if a message is lost,
altered, repeated or out of order. It needs GNU time. The data goes to TMPDIR, which should be on a disk.
"""

import argparse
import asyncio
import json
import shutil
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "hospital"))

from processes import CHECKOUT, Processes, RunError, number
from trial import Trial
from ways import MEASUREMENTS

TRIAL_SECONDS_MAX = 600
BUILD_JAVA = "mvn -f sdk/java -Dquick -DskipTests --projects conformance --also-make package"


def parse_plan() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 -B tests/compare/clients", description=__doc__)
    add = parser.add_argument
    add("program", metavar="ORDO")
    add("measurements", metavar="MEASUREMENT", nargs="*", choices=MEASUREMENTS, help="%(choices)s (all)")
    add("--percent", type=partial(number, 1, 100), default=100, metavar="N", help="scales both inputs (100)")
    add("--json", action="store_true", help="print a line of JSON for each row, which also has the CPU times")
    driver = CHECKOUT / "sdk/java/conformance/target/driver.jar"
    add("--class-path", type=Path, default=driver, metavar="JAR", help="has the Java client (the conformance driver)")
    plan = parser.parse_intermixed_args()
    plan.measurements = plan.measurements or list(MEASUREMENTS)
    for program in (plan.program, "time", *(["javac"] if "java" in plan.measurements else [])):
        if not shutil.which(program):
            parser.error(f"{program!r} is not a program")
    if "java" in plan.measurements and not plan.class_path.exists():
        parser.error(f"{plan.class_path} does not exist; give --class-path, or run `{BUILD_JAVA}`")
    # Trials must not time the search for the SDK's environment, or the compiling that an installation does.
    prepare = "import sys; sys.dont_write_bytecode = False; import ordo.blocking; print(sys.executable)"
    plan.python = subprocess.check_output((CHECKOUT / "sdk/python/check", "run", "-c", prepare), text=True).strip()
    return plan


async def measure(name: str, trial: Trial) -> None:
    async with asyncio.timeout(TRIAL_SECONDS_MAX):
        await trial.processes.form_cluster()
        await MEASUREMENTS[name][0](trial)


def run(plan: argparse.Namespace, name: str, count: int) -> dict[str, dict[str, float]]:
    directory = Path(tempfile.mkdtemp(prefix="ordo-clients-"))
    trial = Trial(plan, Processes(plan.program, directory), count)
    try:
        asyncio.run(trial.processes.supervise(measure(name, trial)))
    except (RunError, OSError, EOFError) as error:
        sys.exit(f"tests/compare/clients: {name} of {count}: {str(error) or 'timeout'}; the logs are in {directory}")
    shutil.rmtree(directory)
    return trial.rows


def main() -> None:
    plan = parse_plan()
    if not plan.json:
        print("| Way | Items | Items/s, small | Items/s, large | MiB, small | MiB, large |\n" + "| --- " * 6 + "|")
    for name in plan.measurements:
        count = MEASUREMENTS[name][1] * plan.percent // 100
        small, large = (run(plan, name, size) for size in (count // 10, count))
        for row in small:
            cells = [f"{side[row][figure]:,.0f}" for figure in ("items_s", "mib") for side in (small, large)]
            line = f"| {row} | {count // 10:,} and {count:,} | {' | '.join(cells)} |"
            print(json.dumps({"way": row, "small": small[row], "large": large[row]}) if plan.json else line, flush=True)


if __name__ == "__main__":
    main()
