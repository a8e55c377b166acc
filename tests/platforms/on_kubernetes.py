"""Runs docs/operating/kubernetes.md."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import manual
from manual import VERSION, await_healthy, blocks, eventually, refused, run, step
from traffic import Traffic

ORDO = "kubectl exec deploy/ordo-cli -- ordo"
# For one small machine without a registry.
SITE = {
    "image": {"pullPolicy": "Never"},
    "antiAffinity": {"required": False},
    "resources": {"requests": {"cpu": "300m", "memory": "512Mi"}},
    "minReadySeconds": 1,
    "backupSecrets": {"ca": "lab"},
}
PUSH = 'skopeo() { ctr -n k8s.io images import "${2#oci-archive:}"; }\n'
(UPGRADE,) = map(str.strip, blocks("kubernetes", "Upgrade and resize"))


def install(version, options=""):
    (block,) = blocks("kubernetes", "Install")
    block = block.replace("=REPOSITORY", f"=ordo --values site.json {options}")
    run(PUSH + block.replace(VERSION, version))


def eviction(pod):
    body = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
    return f"kubectl create --raw /api/v1/namespaces/default/pods/{pod}/eviction -f - <<<'{body}'"


def first_install():
    step("install, as another user")
    install(VERSION, "--set=podSecurityContext.{runAsUser,runAsGroup,fsGroup}=2000")
    await_healthy(ORDO)
    run(f"{ORDO} --cluster ordo.default.svc.cluster.local:7400 interface create first")
    run("helm uninstall ordo --wait --cascade foreground; kubectl delete pvc,secret --all; rm -r pki")


def install_previous():
    step("install 0.8.0, with the gateway and the console")
    install("0.8.0")
    values, commands = blocks("kubernetes", "Add the gateway and the console")
    Path("hospital.yaml").write_text(values)
    run("ordo cert client his --dir pki; ordo cert server lab --dir pki --host lab.example.org")
    run("cp pki/ca.crt lab-ca.crt\n" + manual.for_previous(commands))
    return Traffic(run("kubectl get service ordo-gateway -o jsonpath={.spec.clusterIP}"), "hl7.example.org")


def upgrade():
    step("upgrade, and evict the job that restarts the nodes")
    with ThreadPoolExecutor() as pool:
        helm = pool.submit(run, f"{UPGRADE} --set config.status.late_after_ms=10m")
        # The job cannot end while the first new pod has no machine.
        eventually("kubectl logs job/ordo-restart | grep restarting && kubectl cordon box")
        run(eviction(run("kubectl get pod -l job-name=ordo-restart -o jsonpath={.items[0].metadata.name}")))
        run("kubectl uncordon box")
        helm.result()
    run(f"{ORDO} cluster level raise; kubectl rollout status deploy/ordo-console")


def mistype():
    step("wrong values")
    files = "kubectl get configmap ordo ordo-gateway -o yaml"
    before = run(files)
    errors = {"limits.conections=5": "conections", "replicas=1": "is a voter", "image.tag=0.8.0": "needs version"}
    for value, error in errors.items():
        refused(f"{UPGRADE} --set {value}", "pre-upgrade")
        assert error in run("kubectl logs job/ordo-check --all-containers")
    assert run(files) == before


def evict():
    step("evict the leader")
    leader = manual.status(ORDO)["leader_id"]
    run("kubectl cordon box")
    eventually(eviction(f"ordo-{leader}"))
    eventually(f"kubectl get pod ordo-{leader} | grep Pending")
    other = f"ordo-{leader % 3 + 1}"
    run(f"kubectl wait --for=condition=Ready pod/{other} --timeout 10m")
    refused(eviction(other), "disruption budget")
    run("kubectl uncordon box")


def lose_volume():
    step("a lost volume")
    add, promote = blocks("kubernetes", "Replace a lost volume")
    run(add)
    eventually("kubectl exec ordo-3 -- curl -fk https://127.0.0.1:7402/readyz")
    # A learner does not hold up an upgrade. Meanwhile it is probed again.
    run(UPGRADE)
    refused(eviction("ordo-1"), "disruption budget")
    run(promote)


def restore(traffic):
    step("back up")
    back_up, empty, load, add = blocks("kubernetes", "Back up and restore")
    manual.start_s3()
    run(f"{ORDO} backup keygen --out /tmp/backup.key >backup.pub")
    run("kubectl exec deploy/ordo-cli -- cat /tmp/backup.key >backup.key")
    run(back_up)
    manual.archive_backlog(ORDO, traffic)
    step("restore")
    run(empty)
    # These are what `helm upgrade --wait` waits for.
    run("kubectl wait --for=condition=Available=false deploy/ordo-gateway --timeout 10m")
    run(load)
    eventually(add)
    manual.return_to_service(ORDO, traffic)


Path("site.json").write_text(json.dumps(SITE))
run("start-kubernetes.sh")
try:
    first_install()
    traffic = install_previous()
    traffic.check()
    for procedure in upgrade, mistype, evict, lose_volume:
        procedure()
        await_healthy(ORDO)
        traffic.check()
    restore(traffic)
except Exception:
    print(manual.attempt("kubectl get pod,job,pvc; kubectl logs -l app.kubernetes.io/name=ordo --prefix").stdout)
    raise
