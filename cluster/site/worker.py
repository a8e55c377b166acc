"""The worker for one stage of docs/tutorial.md.

The handlers need no code for outages. If one raises an exception, Ordo tries the message again, and the circuit
breaker lets messages wait while all of them fail.
"""

import argparse
import random
import re
import time

import ordo


def field(work: ordo.Assignment, segment: str, number: int) -> str:
    """Returns a field of the first segment of that name, or an empty string if there is none."""
    for line in re.split("[\r\n]", work.hl7_text()):
        fields = line.split("|")
        if fields[0] == segment:
            # MSH-1 is the separator itself.
            index = number - 1 if segment == "MSH" else number
            return fields[index] if index < len(fields) else ""
    return ""


def validate(work: ordo.Assignment) -> ordo.Outcome:
    if not field(work, "OBR", 4):
        return ordo.Outcome.reject("the order names no test")
    return ordo.Outcome.complete()


def enrich(work: ordo.Assignment) -> ordo.Outcome:
    # This stands for a call to an insurance service. Its time varies, so messages finish out of order.
    time.sleep(random.uniform(0, 0.1))
    return ordo.Outcome.complete(work.payload + b"IN1|1|BASIC|ACME\r")


def route(work: ordo.Assignment) -> ordo.Outcome:
    return ordo.Outcome.complete(destinations=[field(work, "MSH", 6)])


def main() -> None:
    handlers = {"validate": validate, "enrich": enrich, "route": route}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("stage", choices=handlers)
    stage = parser.parse_args().stage
    worker = ordo.Client().worker(name=stage)
    worker.stage(stage)(handlers[stage])
    ordo.run(worker)


if __name__ == "__main__":
    main()
