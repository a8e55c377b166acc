"""Lints and renders the Helm chart, and has `ordo` check the configurations in it. manifests.py runs these tests."""

import base64
import json
import re
import shutil
import tempfile
import tomllib
from pathlib import Path

import yaml
from checks import CLUSTER, ORDO, ROOT, Case, node_settings, run, workspace
from kubernetes_api import Kubernetes, Pod

NAMESPACE = "hospital"


class Chart(Case):
    chart = CLUSTER / "helm"

    def helm(self, command, values, status=0):
        file = self.work / "values.json"
        file.write_text(json.dumps({"image": {"repository": "ordo"}, **values}))
        options = "--values", file, "--namespace", NAMESPACE, "--kube-version", "1.28.0"
        return run("helm", *command, self.chart, *options, status=status)

    def render(self, **values):
        """The chart's objects by kind, or by `COMPONENT/KIND` where that is ambiguous."""
        self.helm(["lint", "--strict"], values)
        objects = {}
        for it in filter(None, yaml.safe_load_all(self.helm(["template", "lab"], values).stdout)):
            component = it["metadata"]["labels"]["app.kubernetes.io/component"]
            objects[it["kind"] if component in ("node", "cli", "restart") else f"{component}/{it['kind']}"] = it
            if component == "start":
                del it["metadata"]["name"]  # It has a hash of all values.
        return objects

    def mount(self, pod, config_map, secrets):
        """Lays out a pod's files in a new directory, and returns it. A secret maps its keys to files of `pki`."""
        root = tempfile.mkdtemp(dir=self.work)
        volumes = {volume["name"]: volume for volume in pod["volumes"]}
        for mount in pod["containers"][0]["volumeMounts"]:
            volume, path = volumes.get(mount["name"], {}), Path(f"{root}{mount['mountPath']}")
            path.mkdir(parents=True)
            if "secret" in volume:
                if volume["secret"].get("optional") and volume["secret"]["secretName"] not in secrets:
                    continue
                files = secrets[volume["secret"]["secretName"]]
                for item in volume["secret"].get("items", [{"key": key, "path": key} for key in files]):
                    (path / item["path"]).symlink_to(self.work / "pki" / files[item["key"]])
            elif "configMap" in volume:
                self.assertEqual(volume["configMap"]["name"], config_map["metadata"]["name"])
                for name, text in config_map["data"].items():
                    (path / name).write_text(re.sub('"/(etc|tmp)/', rf'"{root}/\1/', text))
        return root


class Nodes(Chart):
    def check_nodes(self, objects):
        """Gives each pod the files and variables that Kubernetes would, and returns the settings of its node."""
        spec = objects["StatefulSet"]["spec"]
        pod = spec["template"]["spec"]
        (container,) = pod["containers"]
        ids = range(spec["ordinals"]["start"], spec["ordinals"]["start"] + spec["replicas"])
        hosts = {id: f"lab-{id}.{objects['Service']['metadata']['name']}.{NAMESPACE}.svc.cluster.local" for id in ids}
        run(ORDO, "cert", "init", "--dir", self.work / "pki", *(f"--node={id}={host}" for id, host in hosts.items()))

        (self.work / "pki/credentials").write_text("AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n")
        secrets = {volume["secret"]["secretName"] for volume in pod["volumes"] if "secret" in volume}
        files = {file.name: file.name for file in (self.work / "pki").iterdir()}
        root = self.mount(pod, objects["ConfigMap"], dict.fromkeys(secrets, files))

        nodes = []
        for id in ids:
            environment = {}
            if "envFrom" in container:
                environment = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
            for variable in container["env"]:
                value = re.sub(r"\$\((\w+)\)", r"{\1}", variable.get("value", str(id))).format_map(environment)
                environment[variable["name"]] = value.replace("/etc/", f"{root}/etc/")
            settings = node_settings(f"{root}{container['args'][-1]}", environment)
            self.assertEqual(settings["node_id"], id)
            peers = {peer["node_id"]: peer["peer"] for peer in settings["peers"]}
            self.assertEqual(peers, {id: f"{host}:7401" for id, host in hosts.items()})
            nodes.append(settings)
        return nodes

    def test_by_default_there_are_three_nodes_with_tls_and_roles(self):
        objects = self.render()
        nodes = self.check_nodes(objects)
        self.assertEqual([node["access"]["mode"] for node in nodes], ["required"] * 3)
        self.assertEqual([node["tls"]["peer"]["mode"] for node in nodes], ["required"] * 3)
        (cli,) = objects["Deployment"]["spec"]["template"]["spec"]["containers"]
        self.assertEqual(cli["env"][0]["value"].split(","), [peer["public"] for peer in nodes[0]["peers"]])
        self.assertEqual(cli["image"], f"ordo:{workspace('version')}")

    def test_nothing_waits_for_readiness_before_there_is_a_quorum(self):
        objects = self.render()
        spec = objects["StatefulSet"]["spec"]
        self.assertEqual(spec["podManagementPolicy"], "Parallel")
        self.assertTrue(objects["Service"]["spec"]["publishNotReadyAddresses"])
        for probe in "startupProbe", "livenessProbe":
            self.assertEqual(spec["template"]["spec"]["containers"][0][probe]["httpGet"]["path"], "/healthz")

    def test_a_new_setting_restarts_the_nodes_and_a_new_replica_does_not(self):
        def pod(**values):
            return self.render(**values)["StatefulSet"]["spec"]["template"]

        before = pod()
        self.assertEqual(pod(replicas=4), before)
        self.assertNotEqual(pod(raft={"heartbeat_ms": 50}), before)

    def test_five_plaintext_nodes_get_their_limits(self):
        objects = self.render(
            replicas=5,
            tls={"enabled": False},
            access={"mode": "off"},
            limits={"memory_bytes": 8 << 30, "cache_bytes": "128MiB"},
            antiAffinity={"required": False},
            cli={"enabled": False},
            image={"repository": "ordo", "pullSecrets": ["registry"]},
            storage={"className": "fast"},
            nodeSelector={"disk": "ssd"},
            tolerations=[{"operator": "Exists"}],
            podAnnotations={"team": "lab"},
        )
        self.assertEqual([node["limits"]["memory_bytes"] for node in self.check_nodes(objects)], [8 << 30] * 5)
        self.assertNotIn("Deployment", objects)

    def test_backups_go_to_s3_with_the_credentials_of_a_secret(self):
        # `config check` connects to nothing.
        backup = {"to": "s3://backups/ordo", "keep": 14, "s3": {"endpoint": "https://127.0.0.1:8333", "region": "here"}}
        backup["unencrypted"] = True
        objects = self.render(backup=backup, backupSecrets={"credentials": "ordo-s3", "ca": "s3-ca"})
        self.assertEqual([node["backup"]["to"] for node in self.check_nodes(objects)], [backup["to"]] * 3)

    def test_s3_credentials_can_be_a_mounted_file(self) -> None:
        backup = {"to": "s3://backups/ordo", "unencrypted": True}
        objects = self.render(backup=backup, backupSecrets={"credentialsFile": "ordo-s3"})
        self.assertNotIn("envFrom", objects["StatefulSet"]["spec"]["template"]["spec"]["containers"][0])
        self.assertEqual(len(self.check_nodes(objects)), 3)

    def test_the_nodes_get_an_identity_provider_and_denied_serials(self) -> None:
        oidc = {"issuer": "https://127.0.0.1:8443/a", "audience": ["console", "api"], "groups_claim": "roles"}
        objects = self.render(access={"oidc": oidc, "oidcCaSecret": "id-ca"}, tls={"deniedSerials": ["1234", "0A:1b"]})
        node = self.check_nodes(objects)[0]
        self.assertEqual({key: node["access"]["oidc"][key] for key in oidc}, oidc)
        self.assertEqual([node["tls"][port]["denied_serials"] for port in ("public", "peer")], [["1234", "a1b"]] * 2)

    def upgrade(self, pods: list[Pod], status: int = 0, job: str = "Job", **values: object) -> tuple[list[int], str]:
        """Runs the job that follows an upgrade. Returns the pods that it deleted, and its output."""
        objects = self.render(replicas=len(pods), **values)
        self.assertEqual(objects["StatefulSet"]["spec"]["updateStrategy"]["type"], "OnDelete")
        (container,) = objects[job]["spec"]["template"]["spec"]["containers"]
        environment = {it["name"]: it["value"] for it in container["env"]}
        if status != 0:
            environment["TIMEOUT_SECONDS"] = "0"
        with Kubernetes(pods, objects["Role"]["rules"], self.work) as kubernetes:
            command = [word.replace("$$", "$") for word in container["command"]]
            output = run(*command, status=status, env=environment | kubernetes.variables).stdout
        if status == 0 and job == "Job":
            self.assertEqual(kubernetes.deleted_beside_another, [])
        return kubernetes.deleted, output

    def test_an_upgrade_restarts_one_node_at_a_time_and_a_crashing_one_first(self) -> None:
        self.assertEqual(self.upgrade([Pod(), Pod(), Pod()])[0], [3, 2, 1])
        self.assertEqual(self.upgrade([Pod(runs=False), Pod(), Pod()])[0], [1, 3, 2])
        self.assertEqual(self.upgrade([Pod(healthy=False), Pod(), Pod()])[0], [1, 3, 2])
        self.assertEqual(self.upgrade([Pod()])[0], [1])
        self.assertEqual(self.upgrade([Pod(), Pod(), Pod(), Pod(revision="new", member=False)])[0], [3, 2, 1])
        self.assertEqual(self.upgrade([Pod(), Pod(), Pod(), Pod(learner=True)])[0], [4, 3, 2, 1])

    def test_an_upgrade_fails_rather_than_stop_a_second_node(self) -> None:
        for others in 2, 4:
            for down in Pod(revision="new", runs=False), Pod(revision="new", healthy=False):
                deleted, output = self.upgrade([down, *(Pod() for _ in range(others))], status=1)
                self.assertEqual(deleted, [])
                self.assertRegex(output, r"lab-1 is not running \(Pending\)|node 1 is down")

    def test_a_larger_claim_template_restarts_no_node(self) -> None:
        # Kubernetes derives a revision from the pod template alone.
        before, after = (self.render(storage={"size": size})["StatefulSet"]["spec"] for size in ("20Gi", "50Gi"))
        self.assertEqual([key for key in before if before[key] != after[key]], ["volumeClaimTemplates"])
        self.assertEqual(self.upgrade([Pod(revision="new") for _ in range(3)])[0], [])

    def test_all_pods_enter_and_leave_maintenance_at_once(self) -> None:
        for maintenance in True, False:
            pods = [Pod(maintenance=not maintenance) for _ in range(3)]
            self.assertEqual(self.upgrade(pods, status=1, maintenance=maintenance)[0], [3, 2, 1])

    def test_pods_without_a_node_are_replaced_before_helm_waits(self):
        job = self.render()["start/Job"]
        self.assertNotIn("annotations", job["metadata"])
        self.assertIn("ttlSecondsAfterFinished", job["spec"])
        self.assertEqual(self.upgrade([Pod(maintenance=True), Pod(), Pod(runs=False)], job="start/Job")[0], [3, 1])

    def test_any_setting_is_passed_through(self):
        config = {
            "access": {"hide_reasons": False},
            "storage": {"erase_within_ms": "24h"},
            "limits": {"connections": 7},
        }
        node = self.check_nodes(self.render(config=config, limits={"connections": 5, "dead_letters": 9000}))[0]
        self.assertEqual((node["access"]["mode"], node["access"]["hide_reasons"]), ("required", False))
        self.assertEqual((node["limits"]["connections"], node["limits"]["dead_letters"]), (7, 9000))
        self.assertEqual(node["storage"]["erase_within_ms"], 86_400_000)

    def test_a_hook_checks_every_configuration_before_an_upgrade(self):
        for typo, status in ({}, 0), ({"conections": 1}, 2):
            objects = self.render(**PLAINTEXT, config=typo, **gateway({"listen": [LISTEN]} | typo), **console(typo))
            job = objects["check/Job"]
            self.assertIn("pre-upgrade", job["metadata"]["annotations"]["helm.sh/hook"])
            pod = job["spec"]["template"]["spec"]
            containers = [it for it in pod["containers"] if it["name"] != "cluster"]
            self.assertEqual(len(containers), 5)
            for container in containers:
                root = self.mount(pod | {"containers": [container]}, objects["check/ConfigMap"], {})
                arguments = [it.replace("/etc/", f"{root}/etc/") for it in container["args"]]
                run(ORDO, *arguments, status=status, env={it["name"]: it["value"] for it in container.get("env", [])})

    def test_the_hook_passes_without_the_cluster_only_if_no_node_can_answer(self):
        pod = self.render(serviceAccountName="lab")["check/Job"]["spec"]["template"]["spec"]
        self.assertEqual(pod["serviceAccountName"], "lab")
        script = pod["containers"][-1]["command"][-1].replace("$$", "$")
        for code, answer, status in (
            (0, {"nodes": []}, 0),
            (5, {"error": "connection refused"}, 0),
            (6, {"error": "the other end responded in plaintext"}, 0),
            (6, {"error": "the role viewer is needed"}, 1),
            (2, {"error": "no such file"}, 1),
        ):
            ordo = f"ordo() {{ echo '{json.dumps(answer)}' >&{2 if code else 1}; return {code}; }}"
            run("bash", "-c", f"{ordo}\n{script}", status=status)

    def test_the_hook_refuses_an_upgrade_that_skips_a_minor_version(self):
        for version, status in ("0.7.0", 1), ("0.8.0", 0), ("0.9.0", 0):
            node = {"node_id": 1, "version": version, "feature_level_max": 8}
            answer = json.dumps({"feature_level": 8, "nodes": [node]})
            ordo = f"ordo() {{ if [[ $1 == -V ]]; then echo ordo 0.9.0; else echo '{answer}'; fi; }}"
            script = (CLUSTER / "helm/check-cluster.sh").read_text()
            done = run("bash", "-c", f"export REPLICAS=3; {ordo}\n{script}", status=status)
            self.assertEqual("one minor version at a time" in done.stdout, status == 1)

    def test_overrides_reach_every_pod_and_leave_the_selectors(self):
        resources = {"resources": {"limits": {"cpu": "1"}}}
        objects = self.render(
            **gateway(**resources),
            **console(**resources),
            **resources,
            cli=resources,
            jobs=resources,
            commonLabels={"team": "lab"},
            podLabels={"tier": "1", "app.kubernetes.io/name": "other"},
            priorityClassName="high",
            podSecurityContext={"runAsUser": 2000, "fsGroup": ""},
        )
        self.assertEqual({it["metadata"]["labels"]["team"] for it in objects.values()}, {"lab"})
        for pod in (it["spec"]["template"] for it in objects.values() if "template" in it.get("spec", {})):
            labels, security = pod["metadata"]["labels"], pod["spec"]["securityContext"]
            self.assertEqual((labels["tier"], labels["app.kubernetes.io/name"]), ("1", "ordo"))
            self.assertEqual((security["runAsUser"], "fsGroup" in security), (2000, False))
            self.assertEqual(pod["spec"]["priorityClassName"], "high")
            self.assertEqual({it["resources"]["limits"]["cpu"] for it in pod["spec"]["containers"]}, {"1"})

    def test_in_maintenance_no_node_runs_and_no_probe_fails(self):
        (container,) = self.render(maintenance=True)["StatefulSet"]["spec"]["template"]["spec"]["containers"]
        self.assertEqual(container["command"], ["sleep", "infinity"])
        self.assertEqual([key for key in container if key.endswith("Probe")], [])

    def test_bad_values_are_refused_by_name(self):
        for name, values in (
            ("image.repository", {"image": {}}),
            ("replicas", {"replicas": 0}),
            ("config.data_dir", {"config": {"data_dir": "/tmp"}}),
            ("config.backup.to", {"config": {"backup": {"to": "/tmp/x"}}}),
            ("probes", {"config": {"tls": {"http": {"client_certificate": "required"}}}}),
            ("replicaCount", {"replicaCount": 3}),
            ("access.mode", {"tls": {"enabled": False}}),
            ("backup.to", {"backup": {"keep": 3}}),
            ("/var/backups", {"backup": {"to": "/var/backups"}}),
            ("tls.deniedSerials", {"tls": {"enabled": False, "deniedSerials": ["1a"]}, "access": {"mode": "off"}}),
            ("deniedSerials", {"tls": {"deniedSerials": [1234]}}),
            ("access.oidc.audience", {"access": {"oidc": {"issuer": "https://127.0.0.1"}}}),
            ("access.oidc.issuer", {"access": {"oidcCaSecret": "id-ca"}}),
            ("backupSecrets.credentials", {"backup": {"to": "s3://backups"}}),
        ):
            self.assertIn(name, self.helm(["template", "lab"], values, status=1).stderr)


LISTEN = {"address": "0.0.0.0:2575", "interface": "RAD"}
# The checks connect to nothing.
SEND = {"address": "lab.example:2576", "interface": "RAD"}
ISSUER = "https://127.0.0.1:8443/a"
PLAINTEXT = {"tls": {"enabled": False}, "access": {"mode": "off"}}
SECRETS = {
    "ordo-tls": {"ca.crt": "ca.crt", "node-1.crt": "node-1.crt", "node-1.key": "node-1.key"},
    "ordo-gateway": {"tls.crt": "server.crt", "tls.key": "server.key"},
    "ordo-console": {"tls.crt": "server.crt", "tls.key": "server.key"},
    "lab-console-token": {"web.token": "secret"},
    "lab": {"ca.crt": "ca.crt", "token": "secret", "secret": "secret"},
}


def gateway(config=None, **values):
    return {"gateway": {"enabled": True, "config": {"listen": [LISTEN]} if config is None else config, **values}}


def console(config=None, **values):
    return {"console": {"enabled": True, "config": config or {}, **values}}


class Servers(Chart):
    """The gateway and the console."""

    def check(self, objects, component):
        """Has `ordo` check the configuration with the pod's files, and returns it."""
        pki = self.work / "pki"
        if not pki.exists():
            run(ORDO, "cert", "init", "--dir", pki, "--node=1=localhost")
            run(ORDO, "cert", "server", "server", "--dir", pki, "--host=localhost")
            (pki / "secret").write_text(f"whsec_{'A' * 32}\n")
        pod = objects[f"{component}/Deployment"]["spec"]["template"]["spec"]
        (container,) = pod["containers"]
        root = self.mount(pod, objects[f"{component}/ConfigMap"], SECRETS)
        self.assertEqual(list(Path(root).rglob("node-*")), [])
        command, flag, file = container["args"]
        run(ORDO, command, {"gateway": "check", "web": "--check"}[command], flag, root + file, env={})

        config = tomllib.loads(objects[f"{component}/ConfigMap"]["data"][Path(file).name])
        self.assertEqual(
            config["cluster"], re.findall(r'public = "(lab.*)"', objects["ConfigMap"]["data"]["node.toml"])
        )
        address, tls = ("http", "http_tls") if component == "gateway" else ("listen", "tls")
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        for probe in container["livenessProbe"]["httpGet"], container["readinessProbe"]["httpGet"]:
            self.assertEqual(config[address], f"0.0.0.0:{ports[probe['port']]}")
            self.assertEqual(probe["scheme"], "HTTPS" if tls in config else "HTTP")
        return config

    def test_they_are_off_by_default_and_change_nothing_else(self):
        objects = self.render(**gateway(), **console())
        changed = {key for key, it in self.render().items() if objects[key] != it}
        self.assertEqual(changed, {"check/ConfigMap", "check/Job"})
        self.assertFalse({"gateway/Deployment", "console/Deployment"} & self.render().keys())

    def test_by_default_they_require_tls_and_an_identity(self):
        objects = self.render(**gateway(), **console())
        config = self.check(objects, "gateway")
        self.assertEqual(config["credentials"].keys(), {"ca", "certificate", "key"})
        self.assertEqual(config["listen"][0]["tls"], config["credentials"])
        config = self.check(objects, "console")
        self.assertEqual(("anonymous" in config, config["allow_plaintext"], "tls" in config), (False, False, True))
        self.assertNotIn("console/Secret", objects)
        node = objects["StatefulSet"]["spec"]["template"]["spec"]
        for component in "gateway", "console":
            pod = objects[f"{component}/Deployment"]["spec"]["template"]["spec"]
            self.assertEqual(pod["securityContext"], node["securityContext"])
            self.assertEqual(pod["containers"][0]["securityContext"], node["containers"][0]["securityContext"])

    def test_the_example_of_the_manual_is_valid(self):
        (example,) = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/operating/kubernetes.md").read_text(), re.DOTALL)
        objects = self.render(**yaml.safe_load(example))
        for component in "gateway", "console":
            self.check(objects, component)

    def test_a_gateway_gets_a_token_nested_tables_and_a_port_for_each_listener(self):
        tables = [{"ca": "/etc/ordo-secrets/lab/ca.crt"}, {"fingerprints": ["ab" * 32]}, {"client_certificate": "off"}]
        tables += [{"denied_serials": ["1a"]}, {"mode": "off"}]
        listen = [LISTEN | {"address": f"[::]:{2575 + index}", "tls": tls} for index, tls in enumerate(tables)]
        listen[0] |= {"interface": "in/{MSH-4}", "names": {'in/Süd "3" & 4': "in/3"}, "headers": ["MSH-10", "PID-3.1"]}
        given = {
            "allow_plaintext": True,
            "inbound": {"payload_bytes": 16 << 20},
            "send": [SEND | {"tls": tables[0]}],
            "stage": [{"name": "map", "url": "http://127.0.0.1:8080", "secret_file": "/etc/ordo-secrets/lab/secret"}],
        }
        service = {"type": "LoadBalancer", "loadBalancerSourceRanges": ["192.0.2.0/24"], "annotations": {"a": "b"}}
        values = gateway(given | {"listen": listen}, tokenSecret="lab", extraSecrets=["lab"], service=service)
        objects = self.render(**values)
        config = self.check(objects, "gateway")
        self.assertEqual({key: config[key] for key in given}, given)
        self.assertEqual(config["credentials"].keys(), {"ca", "token_file"})
        self.assertEqual(config["listen"][0]["names"], listen[0]["names"])
        cas = [tables[0]["ca"], None, None, "/etc/ordo-tls/ca.crt", None]
        self.assertEqual([it["tls"].get("ca") for it in config["listen"]], cas)
        rendered = objects["gateway/Service"]
        self.assertEqual([port["port"] for port in rendered["spec"]["ports"]], list(range(2575, 2580)))
        self.assertEqual({key: (rendered["spec"] | rendered["metadata"])[key] for key in service}, service)

    def test_a_single_gateway_that_only_sends_has_no_service_and_no_overlap(self):
        objects = self.render(**gateway({"send": [SEND], "allow_plaintext": True}, replicas=1))
        self.check(objects, "gateway")
        self.assertNotIn("gateway/Service", objects)
        self.assertEqual(objects["gateway/Deployment"]["spec"]["strategy"], {"type": "Recreate"})

    def test_a_console_behind_a_proxy_gets_an_identity_provider(self):
        oidc = {"issuer": ISSUER, "client_id": "console", "client_secret_file": "/etc/ordo-secrets/lab/secret"}
        config = {"public_url": "https://ordo.example", "oidc": oidc}
        values = console(config, secretName="", extraSecrets=["lab"], servicePort=80)
        objects = self.render(access={"oidc": {"issuer": ISSUER, "audience": "console"}}, **values)
        config = self.check(objects, "console")
        self.assertEqual((config["oidc"], "tls" in config), (oidc, False))
        self.assertEqual(
            objects["console/Service"]["spec"]["ports"], [{"name": "http", "port": 80, "targetPort": "http"}]
        )

    def test_without_tls_they_need_no_secrets(self):
        anonymous = console({"anonymous": True})
        objects = self.render(**PLAINTEXT, **gateway({"listen": [LISTEN], "send": [SEND]}), **anonymous)
        self.assertNotIn("secretName", json.dumps(objects))
        self.check(objects, "gateway")
        self.assertTrue(self.check(objects, "console")["anonymous"])

    def test_without_roles_the_console_gets_a_token_that_is_only_in_a_secret(self):
        objects = self.render(**PLAINTEXT, **console())
        self.assertNotIn("anonymous", self.check(objects, "console"))
        secret = objects.pop("console/Secret")
        self.assertRegex(base64.b64decode(secret["data"]["web.token"]).decode(), r"^\w{48}$")
        self.assertNotIn("web.token", json.dumps(objects))
        pod = objects["console/Deployment"]["spec"]["template"]["spec"]
        (container,) = pod["containers"]
        variables = {it["name"]: it["value"] for it in container["env"]}
        (mount,) = [it for it in container["volumeMounts"] if it["mountPath"] == variables["STATE_DIRECTORY"]]
        (volume,) = [it for it in pod["volumes"] if it["name"] == mount["name"]]
        self.assertEqual(volume["secret"]["secretName"], secret["metadata"]["name"])

    def test_each_selector_matches_only_the_pods_of_its_component(self):
        objects = self.render(**gateway(), **console())
        pods = [it["spec"]["template"] for it in objects.values() if "template" in it.get("spec", {})]
        selectors = [(it, it["spec"]["selector"]) for it in objects.values() if "selector" in it.get("spec", {})]
        for pod in pods:
            for (term,) in pod["spec"].get("affinity", {}).get("podAntiAffinity", {}).values():
                selectors.append((pod, term.get("podAffinityTerm", term)["labelSelector"]))
        self.assertEqual((len(pods), len(selectors)), (7, 11))
        labels = [pod["metadata"]["labels"] for pod in pods]
        for owner, selector in selectors:
            matches = [it for it in labels if selector.get("matchLabels", selector).items() <= it.items()]
            self.assertEqual(matches, [owner["metadata"]["labels"]])

    def test_only_a_change_of_their_own_configuration_restarts_them(self):
        def pods(**values):
            objects = self.render(**gateway() | console() | values)
            return [objects[f"{component}/Deployment"]["spec"]["template"] for component in ("gateway", "console")]

        before = pods()
        # A gateway must keep running through a restore.
        self.assertEqual(pods(maintenance=True, raft={"heartbeat_ms": 50}), before)
        after = pods(**gateway({"listen": [LISTEN | {"key": "PID-3"}]}), **console({"session_idle": "5m"}))
        self.assertEqual([old == new for old, new in zip(before, after, strict=True)], [False, False])

    def test_the_reused_values_of_chart_0_3_render_as_the_new_defaults_do(self):
        cases = {}, gateway() | console()
        expected = [self.render(**values) for values in cases]
        # --reuse-values replaces the new chart's defaults with those of the installed one.
        self.chart = shutil.copytree(self.chart, self.work / "chart")
        (self.chart / "values.yaml").write_text(
            run("git", "show", "765fce11:cluster/helm/values.yaml", cwd=ROOT).stdout
        )
        self.assertEqual([self.render(**values) for values in cases], expected)

    def test_bad_values_are_refused_by_name(self):
        def listen(*addresses):
            return gateway({"listen": [LISTEN | {"address": address} for address in addresses]})

        oidc = {"issuer": ISSUER, "client_id": "console"}
        for name, values in (
            ("gateway.config.listen", gateway({})),
            ("gateway.config.cluster", gateway({"listen": [LISTEN], "cluster": []})),
            ("gateway.config.listen[0].address", listen("127.0.0.1:2575")),
            ("gateway.config.listen[0].address", listen("0.0.0.0:80")),
            ("gateway.config.listen[0].address", listen("0.0.0.0:9120")),
            ("gateway.config.listen[1].address", listen("0.0.0.0:2575", "[::]:2575")),
            ("gateway.config.listen[0] allows", gateway({"listen": [LISTEN | {"tls": {"mode": "optional"}}]})),
            # As YAML reads an unquoted `off`.
            ("mode", gateway({"listen": [LISTEN | {"tls": {"mode": False}}]})),
            ("gateway.config.send[0]", gateway({"send": [SEND]})),
            ("gateway.tokenSecret", PLAINTEXT | gateway(tokenSecret="lab")),
            ("extraSecrets", gateway(extraSecrets=["../lab"])),
            ("replicas", console(replicas=2)),
            ("console.config.tls", console({"tls": {"mode": "off"}})),
            ("console.config.public_url", console(secretName="")),
            ("access.oidc", console({"public_url": "https://ordo.example", "oidc": oidc})),
        ):
            self.assertIn(name, self.helm(["template", "lab"], values, status=1).stderr)
