#!/usr/bin/env bash
# The machines of docs/operating/deploy.md, each with systemd as process 1. Only for sandbox.sh, which is 10.0.0.9.
#
# Usage: machine.sh boot N          starts 10.0.0.N, with the sandbox's directory as /mnt
#        machine.sh on N COMMAND    stands for ssh
set -euo pipefail
number=$2 machine=${SANDBOX:?run this in sandbox.sh}/machine-$2
if [[ $1 == on ]]; then
    init=$(pgrep -x systemd -P "$(<"$machine/pid")")
    exec nsenter --all --target "$init" env -i PATH=/usr/sbin:/usr/bin HOME=/root LANG=C.UTF-8 bash -e -o pipefail -c "$3"
fi

if ! ip link show lan &>/dev/null; then
    ip link add lan address 02:00:00:00:00:09 type bridge
    ip address add 10.0.0.9/24 dev lan
    ip link set lan up
fi
root=$machine/root
if [[ ! -d $root ]]; then
    mkdir -p "$machine"/{upper,work,root}
    mount -t overlay overlay -o "lowerdir=$TOOLS/root,upperdir=$machine/upper,workdir=$machine/work" "$root"
    truncate --size 0 "$root"/etc/{resolv.conf,apt/sources.list}
    printf '%s\n' "127.0.0.1 localhost $(<"$root/etc/hostname")" '10.0.0.9 s3.example.org' >"$root/etc/hosts"
    printf '[Match]\nName=host0\n[Network]\nAddress=10.0.0.%s/24\nLinkLocalAddressing=no\n' "$number" >"$root/etc/systemd/network/10-lan.network"
    systemctl --quiet --root "$root" enable systemd-networkd systemd-networkd-wait-online
    systemctl --quiet --root "$root" mask {apt-daily,apt-daily-upgrade,fstrim,e2scrub_all}.timer {e2scrub_reap,console-getty}.service
fi
(
    for group in /sys/fs/cgroup/{systemd,unified,memory,pids,devices}/machine-$$; do
        mkdir "$group"
        echo $BASHPID >"$group/cgroup.procs"
    done
    echo $BASHPID >"$machine/pid"
    LD_LIBRARY_PATH=$TOOLS/usr/lib/$(uname -m)-linux-gnu/systemd exec setsid systemd-nspawn --boot --directory "$root" \
        --machine "m$number" --register=no --keep-unit --network-bridge=lan --resolv-conf=off --link-journal=no \
        --console=read-only --bind-ro "$SANDBOX:/mnt:norbind"
) </dev/null >"$machine/log" 2>&1 &
until "$0" on "$number" 'systemctl --quiet is-active multi-user.target' 2>/dev/null; do
    if ! kill -0 $! || ((SECONDS > 600)); then tail "$machine/log" && exit 1; fi
    sleep 0.5
done
