"""Runs the command blocks of the manual, in sandbox.sh."""

import json
import os
import re
import subprocess
import textwrap
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PATIENCE = 900
os.chdir(os.environ["SANDBOX"])


def blocks(page, heading):
    """The fenced blocks under a heading of a page in docs/operating."""
    text = (ROOT / f"docs/operating/{page}.md").read_text()
    section = text.split(f"## {heading}\n", 1)[1].split("\n##", 1)[0]
    return [textwrap.dedent(it) for it in re.findall(r"```\w+\n(.*?) *```", section, re.DOTALL)]


def for_previous(script):
    """The manual's commands as version 0.8.0 takes them."""
    return script.replace(VERSION, "0.8.0")


def attempt(script):
    command = ["bash", "-e", "-o", "pipefail", "-c", script]
    return subprocess.run(command, input="", capture_output=True, text=True, timeout=PATIENCE, check=False)


def run(script):
    done = attempt(script)
    assert done.returncode == 0, f"{script}\nexited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


def refused(script, reason):
    done = attempt(script)
    assert done.returncode != 0, done
    assert reason in done.stdout + done.stderr, done


def until(what, condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, f"waited {PATIENCE} s for: {what}"
        time.sleep(1)


def eventually(script):
    until(script, lambda: attempt(script).returncode == 0)


def step(name):
    print(time.strftime("-- %T"), name)


def status(ordo):
    return json.loads(attempt(f"{ordo} --output json cluster status").stdout or "{}")


def await_healthy(ordo):
    """Three voters of this version, of which any can stop."""
    eventually(f"for node in 1 2 3; do {ordo} cluster can-stop $node; done")
    assert [node["version"] for node in status(ordo)["nodes"]] == [VERSION] * 3


def start_s3():
    """rclone also lists keys from before `start-after`."""
    run("""
        ordo cert server s3 --dir pki --host s3.example.org
        printf '%s\\n' AWS_ACCESS_KEY_ID=identity AWS_SECRET_ACCESS_KEY=secret-key >s3.env
        mkdir -p s3/backups
        rclone serve s3 s3 --addr :9000 --auth-key identity,secret-key --cert pki/s3.crt --key pki/s3.key &>s3.log &
    """)


def archive_backlog(ordo, traffic):
    """Leaves messages that only a restore can bring to the laboratory."""
    run(f"{ordo} delivery hold RAD --reason test")
    traffic.await_accepted(300)
    traffic.sending.acquire()
    applied = max(node["applied_index"] for node in status(ordo)["nodes"])
    until("the archive", lambda: ((status(ordo).get("backup") or {}).get("restorable_through_index") or 0) >= applied)


def return_to_service(ordo, traffic):
    for heading in "6. Resume ingest and resend", "8. Resume delivery":
        run(blocks("restore", heading)[0].replace("ordo ", f"{ordo} "))
    run(f"{ordo} delivery resume RAD --reason test")
    traffic.sending.release()
    await_healthy(ordo)
    traffic.check()


VERSION = run("ordo -V").split()[1]
