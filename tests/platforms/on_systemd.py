"""Runs deploy.md, upgrade.md, replace-node.md, backup.md and restore.md of docs/operating, on machines with systemd."""

import re
import shlex

import manual
from manual import VERSION, await_healthy, blocks, eventually, run, step
from traffic import Traffic

NODES = 1, 2, 3
GATEWAY = 4
SCP = """scp() {
    local target=${!#} files=("${@:1:$#-1}")
    machine.sh on "${target:12:1}" "cd /mnt; cp ${files[*]} ${target#*:}"
}
"""


def on(machine, script):
    return f"machine.sh on {machine} {shlex.quote(script)}"


def write(machine, path, text):
    run(on(machine, f"printf %s {shlex.quote(text)} >{path}"))


def install(machine, version):
    command = blocks("install", "Debian package")[0].replace(VERSION, version).replace("amd64", "*")
    run(on(machine, f"cd /mnt; {command.strip()} --yes -o Dpkg::Options::=--force-confold"))


def configure(node, more=""):
    own, peers = blocks("deploy", "Configure the nodes")[0].split("[[peers]]", 1)
    own = re.sub(r"(node_id = |10\.0\.0\.|node-)1", rf"\g<1>{node}", own)
    write(node, "/etc/ordo/node.toml", f"{own}[[peers]]{peers}{more}")
    run(on(node, blocks("deploy", "Configure the nodes")[1]))


def restart(node):
    check, command = blocks("upgrade", "Check that a node can stop")[0].split("&&")
    run(check.replace("can-stop 2", f"can-stop {node}"))
    run(on(node, command))


def deploy():
    step("deploy 0.8.0")
    for machine in *NODES, GATEWAY:
        run(f"machine.sh boot {machine}")
        install(machine, "0.8.0")
    run(SCP + blocks("deploy", "Create certificates")[0])
    chown, enable, form = blocks("deploy", "Start the cluster")
    for node in NODES:
        configure(node)
        run(on(node, chown + enable))
    certificates, settings, chown, enable = blocks("deploy", "Add a gateway")
    run(SCP + form + manual.for_previous(blocks("deploy", "Grant access")[0]) + certificates)
    write(GATEWAY, "/etc/ordo/gateway.toml", settings)
    run(on(GATEWAY, chown + enable))
    return Traffic("10.0.0.4", "10.0.0.4")


def upgrade():
    step("upgrade")
    for node in NODES:
        install(node, VERSION)
        manual.refused(on(node, "systemctl reload ordo"), "failed")
        restart(node)
    install(GATEWAY, VERSION)
    run(on(GATEWAY, "systemctl restart ordo-gateway"))
    await_healthy("ordo")
    run(blocks("upgrade", "Raise the level")[0])


def first_install():
    step("install on a new machine")
    run("machine.sh boot 5")
    install(5, VERSION)
    run(on(5, blocks("install", "Debian package")[1]))


def reload():
    step("reload, and a backup directory that would vanish")
    for machine, unit in (1, "ordo"), (GATEWAY, "ordo-gateway"), (5, "ordo-web"):
        process = on(machine, f"systemctl show --property MainPID {unit}")
        before = run(process)
        run(on(machine, f"systemctl reload {unit}"))
        eventually(on(machine, f"journalctl -u {unit} | grep reloaded"))
        assert run(process) == before
    backup = '[backup]\nunencrypted = true\nto = "/var/tmp/ordo"'
    run(on(5, f"printf '{backup}' >>/etc/ordo/node.toml; systemctl restart ordo"))
    eventually(on(5, "(ordo status || true) | grep PrivateTmp"))
    eventually(on(5, "journalctl -u ordo -p warning | grep 'WARN.*backup.to'"))
    assert " INFO " not in run(on(5, "journalctl -u ordo -p warning; systemctl stop ordo"))


def reboot():
    step("reboot the leader's machine")
    leader = manual.status("ordo")["leader_id"]
    run(f"kill $(<machine-{leader}/pid)")
    eventually(f"! kill -0 $(<machine-{leader}/pid) && ! ip link show vb-m{leader}")
    run(f"machine.sh boot {leader}")


def lose_disk():
    step("a lost data directory")
    run(on(3, "systemctl stop ordo; mv /var/lib/ordo{,.old}; systemctl start ordo"))
    add, _, promote = blocks("replace-node", "Replace a node")[0].splitlines()
    run(add)
    eventually(promote)


def restore(traffic):
    step("back up")
    manual.start_s3()
    run(blocks("backup", "Create a key")[0])
    for node in NODES:
        run(on(node, "install -o ordo -m 600 /mnt/{s3.env,backup.pub} /etc/ordo"))
        configure(node, blocks("backup", "Back up to S3")[0] + 'ca = "/etc/ordo/ca.crt"')
        restart(node)
    manual.archive_backlog("ordo", traffic)
    step("restore")
    for node in NODES:
        run(on(node, "systemctl disable --now ordo; find /var/lib/ordo -mindepth 1 -delete"))
    commands = blocks("restore", "Restore from a backup")[0].replace("list ", "list --s3-ca /etc/ordo/ca.crt ")
    run(on(1, f"cd /tmp; install -o ordo -m 600 /mnt/backup.key .\n{commands}"))
    for node in NODES:
        run(on(node, "systemctl enable --now ordo"))
    incarnation = run(on(1, "cat /var/lib/ordo/LOSS-REPORT.json") + " | jq .incarnation")
    add = re.sub(r"=\d+", f"={incarnation}", blocks("restore", "1. Start the nodes")[0])
    for node in "23":
        eventually(re.sub(r"\b2\b", node, add))
    manual.return_to_service("ordo", traffic)


try:
    traffic = deploy()
    traffic.check()
    for procedure in upgrade, first_install, reload, reboot, lose_disk:
        procedure()
        await_healthy("ordo")
        traffic.check()
    restore(traffic)
except Exception:
    for machine in *NODES, GATEWAY:
        print(manual.attempt(on(machine, "journalctl -u 'ordo*' -n 10")).stdout)
    raise
