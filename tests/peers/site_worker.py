"""One stage of `torture day`. The handlers know nothing about outages: they simply raise.

Usage: site_worker.py NAME STAGE SERVICE_ADDRESS good|bad|fails-cancellations|crashes
"""

import os
import sys
import urllib.request

import ordo

name, stage, service, release = sys.argv[1:]
http = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def validate(work: ordo.Assignment) -> ordo.Outcome:
    if b"|MALFORMED" in work.payload:
        return ordo.Outcome.reject("the test code is malformed")
    return ordo.Outcome.complete()


def enrich(work: ordo.Assignment) -> ordo.Outcome:
    with http.open(f"http://{service}/", timeout=20) as response:
        return ordo.Outcome.complete(work.payload + response.read())


def route(work: ordo.Assignment) -> ordo.Outcome:
    if release == "crashes":
        os._exit(1)
    is_broken = release == "bad" or (release == "fails-cancellations" and "ORC|CA|" in work.text)
    laboratory = work.text.split("|")[500 if is_broken else 5]
    return ordo.Outcome.complete(destinations=[laboratory])


worker = ordo.Client().worker(name=name)
worker.stage(stage)({"validate": validate, "enrich": enrich, "route": route}[stage])
ordo.run(worker)
