"""Runs the sections of docs/operating/install.md on the image and on Compose."""

from manual import ROOT, blocks, eventually, run, step

COMPOSE = f"docker compose --file {ROOT}/cluster/container/compose.yaml"
UP = f"cd {ROOT}\n" + blocks("install", "Compose")[0]

run("start-docker.sh")
step("load and start")
run(blocks("install", "Container image")[0])
run(UP)
run("ordo --timeout 5m interface create orders; seq 300 | ordo produce orders")
INTERFACES = "curl --silent http://127.0.0.1:7480/api/v1/interfaces"
assert "REASON_UNAUTHENTICATED" in run(INTERFACES)
token = run(f"{COMPOSE} exec -T console cat /var/lib/ordo/web.token").strip()
assert "orders" in run(f"{INTERFACES} --oauth2-bearer {token}")
eventually(f"{COMPOSE} run --rm cli status --check")

step("a failover")
run(f"{COMPOSE} kill node1")
run("seq 301 600 | ordo --timeout 5m --cluster 127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420 produce orders")

step("start again with the same volumes")
run(f"{COMPOSE} down")
run(UP)
assert "orders" in run(f"{INTERFACES} --oauth2-bearer {token}")
assert run("ordo --timeout 5m consume orders --count 600") == run("seq 600")
