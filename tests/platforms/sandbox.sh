#!/usr/bin/env bash
# Runs a command with its own network (without a route out), mounts, process ids, /run, /var/lib and /var/log, and with
# cgroups below the caller's. Only the network's own sysctls can be written. Needs root and cgroup v1.
#
# Usage: sandbox.sh DIRECTORY COMMAND...    the command starts in DIRECTORY, and all its processes end with it
set -euo pipefail

isolate() {
    local path name point
    hostname box
    ip link set lo up
    mount -t tmpfs -o mode=755 tmpfs /run
    mkdir -p var/{lib,log} {etc,opt}/{upper,work}
    for path in var/{lib,log}; do mount --bind "$path" "/$path"; done
    for path in /etc /opt; do mount -t overlay overlay -o "lowerdir=$path,upperdir=$PWD$path/upper,workdir=$PWD$path/work" $path; done
    rm -f /etc/{resolv.conf,hosts}
    echo 'nameserver 127.0.0.1' >/etc/resolv.conf
    echo '127.0.0.1 localhost box' >/etc/hosts
    umount --recursive /sys
    mount -t sysfs sysfs /sys
    mount -o remount,bind,ro /sys
    mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
    while IFS=: read -r _ name _; do
        point=$(hierarchy "$name")
        mkdir "$point"
        case $name in
        "") mount -t cgroup2 cgroup2 "$point" ;;
        name=*) mount -t cgroup -o "none,$name" cgroup "$point" ;;
        *) mount -t cgroup -o "$name" cgroup "$point" ;;
        esac
    done </proc/self/cgroup
    mount --bind /proc/sys /proc/sys
    mount --bind /proc/sys/net /proc/sys/net
    mount -o remount,bind,ro /proc/sys
    # Only within the sandbox: unshare has cut the link to the machine's mounts.
    mount --make-rshared /
}

hierarchy() { # CONTROLLERS
    local name=${1#name=}
    echo "/sys/fs/cgroup/${name:-unified}"
}

if [[ $1 == --isolated ]] && (($$ == 1)); then
    isolate
    # This shell stays, to reap orphans.
    "${@:2}"
    exit
fi

script=$(realpath "$0")
cd "$1"
groups=()
trap 'for _ in {1..50}; do find "${groups[@]}" -depth -type d -delete 2>/dev/null && break; sleep 0.2; done' EXIT
while IFS=: read -r _ name path; do
    group=$(hierarchy "$name")${path%/}/ordo-test-$$
    groups+=("$group")
    mkdir "$group"
    case ,$name, in
    *,cpuset,*) for file in cpuset.{cpus,mems}; do cat "$group/../$file" >"$group/$file"; done ;;
    # By default, all its processes together would weigh as much as one thread outside.
    *,cpu,*) echo 3072 >"$group/cpu.shares" ;;
    esac
done </proc/self/cgroup
(
    for group in "${groups[@]}"; do echo $BASHPID >"$group/cgroup.procs"; done
    exec unshare --net --mount --uts --ipc --cgroup --pid --kill-child --mount-proc \
        env -i "PATH=$PATH" "HOME=$PWD" LANG=C.UTF-8 "SANDBOX=$PWD" "TOOLS=${TOOLS-}" "$script" --isolated "${@:2}"
)
