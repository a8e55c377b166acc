"""A stand-in for the Kubernetes API and for `ordo cluster can-stop`, against which the chart's restart job runs."""

import json
import os
import threading
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

# The first line of the response is the exit status.
ORDO = """#!/bin/bash
{ read -r status && cat; } < <(curl --silent "$API/$4/$5")
exit "$status"
"""


@dataclass
class Pod:
    revision: str = "old"
    runs: bool = True
    maintenance: bool = False
    member: bool = True
    learner: bool = False
    # A node can be unhealthy while Kubernetes still shows it as ready.
    healthy: bool = True
    # A deleted pod is replaced in the job's next round, and its node has caught up in the round after that.
    stopping: bool = False
    starting: bool = False

    def works(self) -> bool:
        return self.runs and self.healthy and not (self.maintenance or self.stopping or self.starting)

    def resource(self) -> dict[str, Any]:
        is_ready = self.runs and self.member and not self.learner and not self.starting
        # As a service mesh injects it.
        sidecar = {"name": "mesh", "command": ["proxy"], "state": {"waiting": {}}}
        return {
            "metadata": {
                "uid": self.revision,
                "labels": {"controller-revision-hash": self.revision},
                "deletionTimestamp": "2020-01-01T00:00:00Z" if self.stopping else None,
            },
            "spec": {"containers": [sidecar, {"name": "ordo", "command": ["sleep"] if self.maintenance else None}]},
            "status": {
                "phase": "Running" if self.runs else "Pending",
                "containerStatuses": [sidecar, {"name": "ordo", "state": {"running" if self.runs else "waiting": {}}}],
                "conditions": [
                    {"type": "Ready", "status": str(is_ready), "lastTransitionTime": "2020-01-01T00:00:00Z"}
                ],
            },
        }


class Kubernetes(HTTPServer):
    """Serves what the role's `rules` allow. A round passes whenever the StatefulSet is read."""

    def __init__(self, pods: list[Pod], rules: list[dict[str, list[str]]], directory: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.pods = dict(enumerate(pods, 1))
        self.rules = rules
        self.deleted: list[int] = []
        self.deleted_beside_another: list[int] = []
        (directory / "token").write_text("secret")
        for name, text in ("ordo", ORDO), ("sleep", "#!/bin/sh\n"):
            (directory / name).write_text(text)
            (directory / name).chmod(0o755)
        self.variables = {
            "API": f"http://127.0.0.1:{self.server_port}",
            "ACCOUNT": str(directory),
            "TMPDIR": str(directory),
            "PATH": f"{directory}:{os.environ['PATH']}",
        }
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def __exit__(self, *exception: object) -> None:
        self.shutdown()
        self.server_close()

    def next_round(self) -> None:
        for node, pod in self.pods.items():
            pod.starting = False
            if pod.stopping:
                self.pods[node] = Pod(revision="new", member=pod.member, learner=pod.learner, starting=True)

    def can_stop(self, node: int) -> str:
        voters = {id: pod for id, pod in self.pods.items() if pod.member and not pod.learner}
        problems = [f"node {id} is down" for id, pod in voters.items() if id != node and not pod.works()]
        quorum = len(voters) // 2 + 1
        if not self.pods[node].member:
            status = 3
        elif len(voters) - 1 < quorum:
            status = 4
        else:
            status = 0 if len(voters) - 1 - len(problems) >= quorum else 5
        return f"{status}\n{json.dumps({'sentence': '', 'problems': problems})}"


class Handler(BaseHTTPRequestHandler):
    server: Kubernetes

    def do_GET(self) -> None:
        *_, resource, name = self.path.split("/")
        if resource == "can-stop":
            self.respond(self.server.can_stop(int(name)))
        elif resource == "status":
            nodes = [{"node_id": id, "role": "learner"} for id, pod in self.server.pods.items() if pod.learner]
            self.respond(f"0\n{json.dumps({'confirmed': True, 'nodes': nodes})}")
        elif not self.is_allowed():
            self.send_error(403)
        elif resource == "pods":
            self.respond(json.dumps(self.server.pods[int(name.split("-")[-1])].resource()))
        else:
            self.server.next_round()
            status = {"observedGeneration": 2, "updateRevision": "new"}
            self.respond(json.dumps({"metadata": {"generation": 2}, "status": status}))

    def do_DELETE(self) -> None:
        node = int(self.path.split("-")[-1])
        uid = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["preconditions"]["uid"]
        if not self.is_allowed() or uid != self.server.pods[node].revision:
            self.send_error(403)
            return
        if not all(
            pod.works() for id, pod in self.server.pods.items() if id != node and pod.member and not pod.learner
        ):
            self.server.deleted_beside_another.append(node)
        self.server.pods[node].stopping = True
        self.server.deleted.append(node)
        self.respond("{}")

    def is_allowed(self) -> bool:
        *_, resource, name = self.path.split("/")
        return self.headers["Authorization"] == "Bearer secret" and any(
            resource in rule["resources"] and name in rule["resourceNames"] and self.command.lower() in rule["verbs"]
            for rule in self.server.rules
        )

    def respond(self, text: str) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, format: str, *args: object) -> None:
        pass
