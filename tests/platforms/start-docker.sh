#!/usr/bin/env bash
# Starts a Docker engine with a low limit of descriptors. Only for sandbox.sh.
set -euo pipefail
cd "${SANDBOX:?run this in sandbox.sh}"
mkdir -p .docker/cli-plugins
ln -s "$(command -v docker-compose)" .docker/cli-plugins/
ulimit -n 1024
setsid dockerd --oom-score-adjust 0 --init-path "$TOOLS/usr/bin/tini-static" </dev/null >dockerd.log 2>&1 &
until docker info &>/dev/null; do
    if ! kill -0 $! || ((SECONDS > 600)); then tail dockerd.log && exit 1; fi
    sleep 0.5
done
