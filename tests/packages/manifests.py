"""Lints the systemd units, the Containerfile, the compose file and the Helm chart, and has `ordo config check` read the
configurations that they produce. No container is built or run.

Usage: manifests.py ORDO [TEST]..., with helm, docker-compose, systemd-analyze, git, curl and jq in PATH.
`tests/run manifests` provides them.
"""

import json
import re
import unittest

from checks import CLUSTER, ORDO, ROOT, Case, node_settings, run, workspace
from helm_chart import Nodes, Servers  # noqa: F401 (unittest finds them here)


class Debian(Case):
    def test_the_units_are_valid_and_sandboxed(self):
        for name in "ordo.service", "ordo-gateway.service", "ordo-web.service":
            unit = self.work / name
            # systemd-analyze looks for the program.
            unit.write_text((CLUSTER / "packaging/debian" / name).read_text().replace("/usr/bin/ordo", ORDO))
            # With --recursive-errors=no, a warning about this unit is an error.
            run("systemd-analyze", "verify", "--man=no", "--recursive-errors=no", unit)
            run("systemd-analyze", "security", "--offline=yes", "--threshold=20", unit)

    def test_the_configurations_are_valid(self):
        self.assertEqual(node_settings(CLUSTER / "packaging/debian/node.toml", {})["data_dir"], "/var/lib/ordo")
        run(ORDO, "gateway", "check", "--config", CLUSTER / "packaging/debian/gateway.toml", env={})
        for file in "packaging/debian/web.toml", "web.toml":
            run(ORDO, "web", "--check", "--config", CLUSTER / file, env={})


class Container(Case):
    def test_the_containerfile_copies_what_exists_and_ends_as_a_user_other_than_root(self):
        text = (CLUSTER / "container/Containerfile").read_text()
        images = re.findall(r"^FROM (\S+)", text, re.MULTILINE)
        self.assertEqual(images, [f"rust:{workspace('rust-version')}-bookworm", "debian:bookworm-slim"])
        self.assertRegex(text.rsplit("\nFROM ")[-1], r"\nUSER [1-9]\d*:[1-9]\d*\n")
        copied = {path for paths in re.findall(r"^COPY ([^-].*) \S+$", text, re.MULTILINE) for path in paths.split()}
        ignore = (CLUSTER / "container/Containerfile.dockerignore").read_text()
        self.assertEqual(copied, set(re.findall(r"^!(.*)", ignore, re.MULTILINE)))
        self.assertEqual([path for path in copied if not (ROOT / path).exists()], [])

    def test_the_compose_file_configures_three_nodes(self):
        file = CLUSTER / "container/compose.yaml"
        done = run("docker-compose", "--file", file, "--profile", "cli", "config", "--format", "json")
        self.assertEqual(done.stderr, "")
        services = json.loads(done.stdout)["services"]
        self.assertEqual({service["image"] for service in services.values()}, {f"ordo:{workspace('version')}"})
        addresses = services.pop("cli")["environment"]["ORDO_CLUSTER"].split(",")
        self.assertEqual({port["host_ip"] for it in services.values() for port in it.get("ports", [])}, {"127.0.0.1"})
        console = services.pop("console")
        (volume,) = console["volumes"]
        self.assertEqual(volume["target"], console["environment"]["STATE_DIRECTORY"])
        run(ORDO, *console["command"], "--check", env=console["environment"])
        del services["init"]
        self.assertEqual(len(services), 3)
        (self.work / "empty.toml").touch()
        for name, service in services.items():
            settings = node_settings(self.work / "empty.toml", service["environment"])
            self.assertEqual(name, f"node{settings['node_id']}")
            self.assertEqual([peer["public"] for peer in settings["peers"]], addresses)
            (volume,) = service["volumes"]
            self.assertEqual((volume["source"], volume["target"]), (name, settings["data_dir"]))


unittest.main()
