#!/usr/bin/env bash
# Cross-builds the workspace for ARM64 without optimization. Under QEMU, that program then opens the data of an x86-64
# node, follows and leads two others, and must reach their state hash.
#
# Usage: arm64.sh ORDO
set -euo pipefail
ordo=$(realpath "$1")
cd "$(dirname "$0")/../.."
. cluster/env
if ! hash qemu-aarch64 jq 2>/dev/null; then ordo_install qemu-user jq; fi
tools=$(ordo_portable_compilers aarch64)
sysroot=$("$tools-gcc" -print-sysroot)
target=$(ordo_target)/arm64
# With its source, the standard library can be built for any target.
rustup component add rust-src
env ROCKSDB_COMPILE=1 ROCKSDB_STATIC=1 RUSTC_BOOTSTRAP=1 \
    "CC_aarch64_unknown_linux_gnu=$tools-gcc" "CXX_aarch64_unknown_linux_gnu=$tools-g++" "AR_aarch64_unknown_linux_gnu=$tools-ar" \
    "CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=$tools-gcc" "BINDGEN_EXTRA_CLANG_ARGS=--sysroot=$sysroot" \
    cargo build -Zbuild-std --locked --workspace --profile quick --target aarch64-unknown-linux-gnu --target-dir "$target" \
    --config profile.quick.package.librocksdb-sys.opt-level=0
arm=(qemu-aarch64 -L "$sysroot" -E "LD_LIBRARY_PATH=$(dirname "$("$tools-gcc" -print-file-name=libgcc_s.so.1)")"
    "$target/aarch64-unknown-linux-gnu/quick/ordo")

work=$(mktemp -d)
pids=()
trap 'kill "${pids[@]}"; wait; rm -rf "$work"' EXIT
cd "$work"
unset "${!ORDO_@}"

serve() { # NODE PROGRAM...
    ORDO_PEERS=[$(printf '{node_id=%d,peer="127.0.64.%d:7401",public="127.0.64.%d:7400"},' 1 1 1 2 2 2 3 3 3)] "${@:2}" serve \
        --log warn,openraft=off --node-id "$1" --data-dir "$1" --public "127.0.64.$1:7400" --peer "127.0.64.$1:7401" --http "127.0.64.$1:7402" &
    pids[$1]=$!
}

client() {
    "$ordo" --cluster 127.0.64.1:7400,127.0.64.2:7400,127.0.64.3:7400 --timeout 5m "$@"
}

for node in 1 2 3; do serve $node "$ordo"; done
client cluster init
client interface create orders
seq 300 | client produce orders >/dev/null
client cluster can-stop 1 --wait 10m
kill "${pids[3]}"
wait "${pids[3]}"
serve 3 "${arm[@]}"
seq 301 600 | client produce orders >/dev/null
client cluster can-stop 1 --wait 10m
client cluster transfer --to 3
seq 601 900 | client produce orders >/dev/null
client consume orders --count 700 | diff - <(seq 700)
SECONDS=0
until client --output json cluster status --hash >status.json && jq -e '[.nodes[].applied_index] | unique | length == 1' status.json; do
    ((SECONDS < 600))
    sleep 1
done
jq --compact-output '.nodes[] | {node_id, role, applied_index, state_hash}' status.json
jq --exit-status '[.nodes[].state_hash | select(length > 0)] | length == 3 and (unique | length == 1)' status.json
