# shellcheck shell=bash
# The sections that take too long for `tests/run all`.

# Built alone, a package gets only the features that it asks for itself.
section_crates() {
    local package
    for package in $(cargo tree --locked --workspace --depth 0 --prefix none | cut -d' ' -f1); do
        cargo check --locked --package "$package" --all-targets
    done
}

section_upgrade() {
    ignored_tests 'test(manual::) - test(manual::tutorial::)'
    earlier_releases
    ignored_tests 'test(operations::upgrade::)'
    previous_clients
}

# Runs the conformance suite against today's nodes, with the drivers and SDKs of the previous release. Those cannot mark a
# rejection as the application's own.
previous_clients() (
    local source=$TMPDIR/previous-clients status=0
    mkdir "$source"
    git archive "${releases[0]}" | tar --extract --touch --directory "$source"
    cd "$source" || exit
    drivers
    conformance python --except own_rejection -- "${python_driver[@]}" || status=$?
    conformance java --except own_rejection -- "${java_driver[@]}" || status=$?
    return "$status"
)

section_operate() {
    ignored_tests 'test(operations::operate::)'
}

section_deb() {
    local package
    if ((EUID != 0)); then
        skip "installing the package needs root"
        return
    fi
    if ! { command -v ip && command -v man && command -v systemd-analyze; } >/dev/null; then
        ordo_install iproute2 man-db systemd
    fi
    package=${ORDO_TEST_DEB:-$(cluster/package)}
    tests/packages/deb "$package"
}

section_release() {
    local artifacts
    if ((EUID != 0)); then
        skip "installing the artifacts needs root"
        return
    fi
    if ! { command -v debootstrap && command -v bwrap && command -v umoci && command -v skopeo && command -v ip; } >/dev/null; then
        ordo_install debootstrap bubblewrap umoci skopeo iproute2
    fi
    manifest_tools
    ordo_java
    if ! { command -v rpm && command -v qemu-x86_64; } >/dev/null; then ordo_install rpm qemu-user; fi
    artifacts=${ORDO_TEST_ARTIFACTS:-$(cluster/release)}
    ORDO_TEST_COMPILERS=$(ordo_portable_compilers "$(uname -m)") tests/packages/release "$artifacts"
    ORDO_TEST_DEB=$(echo "$artifacts"/*.deb) section_deb
    tests/packages/deb "$artifacts"/*.rpm
}

platform_test() { # NAME
    if ((EUID != 0)) || [[ ! -d /sys/fs/cgroup/memory ]]; then
        skip "the $1 test needs root and cgroup v1"
        return
    fi
    if [[ -z ${ORDO_TEST_ARTIFACTS:-} ]]; then build --quiet; fi
    if [[ $1 =~ kubernetes|systemd ]]; then earlier_releases "${releases[0]}"; fi
    tests/platforms/run.sh "$1" "$target/debug/ordo"
}

section_kubernetes() { platform_test kubernetes; }
section_systemd() { platform_test systemd; }
section_compose() { platform_test compose; }
section_keycloak() { ordo_java; platform_test keycloak; }

section_arm64() {
    build --quiet
    tests/platforms/arm64.sh "$target/debug/ordo"
}

section_install() {
    tests/packages/install
}

section_first-build() {
    local ordo
    ordo=$(cluster/build quick)
    "$ordo" --version | grep 'not optimized'
    "$ordo" demo
}

section_drill() {
    s3_server
    ignored_tests 'test(disaster::) - test(disaster::measurements::)'
    release_program
    ignored_tests 'test(disaster::measurements::)'
}

section_console() {
    node_tools
    release_program
    node tests/web/benchmark.js
}

section_clients() {
    drivers
    cargo build --locked --release --package ordo-cli --package ordo-tests --bin ordo --bin conformance
    "$target/release/conformance" bench --driver "java=${java_driver[*]}" --driver "python=${python_driver[*]}"
    ORDO_TEST_PROGRAM=$target/release/ordo maven -Dquick -Dbench --projects jms-bridge-tests --also-make verify
}

# Callgrind's counts depend on the compiler, so the previous release is built with today's, and as optimized as today's.
section_instructions() {
    local previous
    previous=$ORDO_CACHE/ordo-${releases[0]}-optimized-$(ordo_cache_key "$ROCKSDB_LIB_DIR" "$(rustc --version)")/ordo
    callgrind_tools
    build_release "${releases[0]}" "$previous" --features rustix/use-libc-auxv
    release_program
    build --quiet
    ORDO_TEST_PROGRAM=$previous count_instructions "${releases[0]}" --save-baseline=previous
    count_instructions 'This checkout' --baseline=previous --callgrind-limits=ir=3%
}

# Prints the instructions for one of the 10,000 messages of `torture lockstep`.
count_instructions() { # LABEL GUNGRAUN-OPTION...
    PATH=$target/debug:$PATH cargo bench --quiet --locked --profile dev --package ordo-instructions --features harness -- \
        --output-format=json "${@:2}" | jq --raw-output --arg name "$1" '
            (.profiles[0].data.total.metrics.Ir.values.new / 10000 | round) as $count
            | if $count > 0 then "\($name), \(.id) settings: \($count) instructions for a message"
              else error("callgrind counted nothing; see --toggle-collect in tests/instructions") end'
}

section_day() {
    release_program
    build --quiet
    prometheus_tools
    ordo_python_venv
    sdk/python/check setup
    # The logs of a failure must outlive this run.
    mkdir -p "$target/tmp"
    TMPDIR=$target/tmp "$target/debug/torture" day --interfaces "${ORDO_DAY_INTERFACES:-25000}" --phase-seconds "${ORDO_DAY_PHASE_SECONDS:-65}"
    "$ORDO_TEST_PROGRAM" bench --secure --backup --preload "${ORDO_DAY_RECORDS:-3000000}" \
        --rate 12 --messages "$((12 * ${ORDO_DAY_SECONDS:-90}))"
}

section_python-long() {
    python_check test -m long "${only[@]}"
    python_check oldest
}

section_java-long() {
    mariadb_server
    section_java -Dlong
}

section_sweep() {
    build --quiet
    "$target/debug/simulations" --replay 4 --seeds 100 --jobs "$(nproc)"
    "$target/debug/simulations" --scenario disaster --from 5 --replay 2 --seeds 20 --jobs "$(nproc)"
    "$target/debug/simulations" --scenario partial --replay 2 --seeds 40 --jobs "$(nproc)"
    "$target/debug/simulations" --scenario progress --replay 3 --seeds 42 --jobs "$(nproc)"
    "$target/debug/simulations" --scenario members --replay 2 --seeds 100 --jobs "$(nproc)"
    "$target/debug/simulations" --scenario gateway --replay 2 --seeds 100 --jobs "$(nproc)"
    "$target/debug/simulations" --scenario repairs --replay 2 --seeds 100 --jobs "$(nproc)"
    "$target/debug/simulations" --scenario outages --replay 2 --seeds 300 --jobs "$(nproc)"
    # A reply that comes on another message's connection crosses the close of that connection.
    "$target/debug/simulations" --scenario gateway --seed 9904018
    # Replies that name no ward stray to another connection, or are counted by two gateways at once.
    "$target/debug/simulations" --scenario gateway --seed 10410049
    "$target/debug/simulations" --scenario gateway --seed 10410279
    # Another ward's order with the control id of a surplus rejection appears at that reply's last lookup.
    "$target/debug/simulations" --scenario gateway --seed 10430164
    # A watch is on a node that is removed, which leaves a single member.
    "$target/debug/simulations" --scenario progress --seed 1406
    # Large reports wait for a narrow link for longer than a lease lasts.
    "$target/debug/simulations" --scenario progress --seed 9400047
}

# The search takes hundreds of seeds, so optimizing the program saves more time than it takes.
section_planted() {
    cargo run --locked --release --package simulations -- --mutants --jobs "$(nproc)"
}

section_slow() {
    end_to_end_tools
    sdk/python/check setup
    tests_that_can_run '^slow' 'all()' --run-ignored only
    if ((${#only[@]} == 0)); then "$target/debug/conformance" self-test; fi
}

section_full() {
    end_to_end_tools
    build --quiet
    PROPTEST_CASES=400 ORDO_LOG_SEEDS=400 section_unit
    ORDO_TEST_FULL=1 ORDO_KILL_CYCLES=30 ORDO_POWER_IMAGES=200 ORDO_OPERATE_ROUNDS=3 \
        tests_that_can_run '^(slow|needs (root|ORDO_TEST_))' 'package(ordo-tests) & (test(faults::) | test(operations::operate::))'
    ORDO_ADVICE_SEEDS=40 rust_tests 'test(cli::repairs::advice::)'
    ORDO_REPAIR_SEEDS=0..200 rust_tests 'test(cli::repairs::property::)' --run-ignored all
    ignored_tests 'test(operations::reclaim::)'
    ORDO_TEST_FULL=1 section_web tests/web/api.test.js
}

section_large() {
    ignored_tests 'test(operations::large_state::)'
    ORDO_TEST_BACKLOG=10000000 rust_tests 'binary(bounded_work)'
    release_program
    ORDO_LARGE_INTERFACES=25000 rust_tests 'test(cli::repairs::procedure::) | test(cli::live_stages::)'
}

section_hl7() {
    ignored_tests 'test(hl7::cross_product::)'
}

# New inputs stay in the temporary directory.
section_fuzz() {
    local name
    ordo_cargo_tool cargo-fuzz "$cargo_fuzz"
    cargo fuzz build --fuzz-dir tests/fuzz --target-dir "$target/fuzz" --sanitizer none --codegen-units 16
    for name in $(fuzz_targets); do
        run_fuzzer "$target/fuzz/$(rustc --print host-tuple)/release/$name" "$(mktemp -d)" "tests/fuzz/corpus/$name" \
            -max_total_time="${ORDO_FUZZ_SECONDS:-60}"
    done
}
