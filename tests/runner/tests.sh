# shellcheck shell=bash
# The sections of a default run that run tests.

# Given files, a fuzz target runs each of them once.
section_corpus() {
    local name
    build --quiet
    for name in $(fuzz_targets); do
        run_fuzzer "$target/debug/$name" "tests/fuzz/corpus/$name"/*
    done
}

# The longest of these tests mostly wait.
section_unit() {
    local status=0
    local -x PROPTEST_CASES=${PROPTEST_CASES:-128} ORDO_LOG_SEEDS=${ORDO_LOG_SEEDS:-100}
    local -x RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((2 * $(nproc)))}
    # The other test targets of ordo-cli are the end-to-end tests. It enables the feature.
    rust_tests --exclude ordo-cli --features ordo-node/jemalloc -- || status=$?
    rust_tests --bin ordo --
    return "$status"
}

# Simulations do not depend on real time, so they yield to other sections. At the lowest priority they would
# starve on a busy machine.
section_simulations() {
    build --quiet
    # Seed 4 is the first that requires roles.
    nice -n 5 "$target/debug/simulations" --from 4 --replay 1 --recorded --seeds 4 --jobs "$(nproc)"
    # Between them, seeds 5 and 6 have a gap in the archive, restores and a recovery.
    nice -n 5 "$target/debug/simulations" --scenario disaster --from 5 --replay 1 --seeds 4 --jobs "$(nproc)"
    nice -n 5 "$target/debug/simulations" --scenario partial --seeds 2 --jobs "$(nproc)"
    nice -n 5 "$target/debug/simulations" --scenario progress --seeds 3 --jobs "$(nproc)"
    nice -n 5 "$target/debug/simulations" --scenario members --replay 1 --seeds 6 --jobs "$(nproc)"
    # A leader of the other history announces a commit beyond a follower's log.
    nice -n 5 "$target/debug/simulations" --scenario members --seed 1155
    # A request arrives at the instant at which the previous one is answered.
    nice -n 5 "$target/debug/simulations" --scenario members --seed 1291
    nice -n 5 "$target/debug/simulations" --scenario gateway --seeds 8 --jobs "$(nproc)"
    nice -n 5 "$target/debug/simulations" --scenario repairs --replay 1 --seeds 8 --jobs "$(nproc)"
    nice -n 5 "$target/debug/simulations" --scenario outages --from 7 --seeds 2 --jobs "$(nproc)"
    # A consumer that names no receiver restarts during a reported outage.
    nice -n 5 "$target/debug/simulations" --scenario outages --seed 271
}

section_processes() {
    local path tests=()
    end_to_end_tools
    build --quiet
    for path in tests/tests/*.rs tests/tests/*/main.rs; do
        path=${path%/main.rs}
        tests+=(--test "$(basename "$path" .rs)")
    done
    process_tests "${tests[@]}" --
}

# The samples are not part of the project, so continuous integration may lack them too.
section_public-data() {
    if [[ -z ${ORDO_TEST_DATA:-} ]]; then
        not_run "public-data (needs ORDO_TEST_DATA, which docs/internals/testing.md describes)"
        return
    fi
    end_to_end_tools
    ORDO_TEST_DATA=$(realpath "$ORDO_TEST_DATA") ignored_tests all public_data::
}

section_web() { # [FILE]...
    local files
    if (($# == 0)); then set -- tests/web/*.test.js; fi
    if ((${#only[@]})); then
        mapfile -t files < <(printf '%s\n' "${only[@]}" | grep '\.js$')
        if ((${#files[@]} == 0)); then return; fi
        set -- "${files[@]}"
    fi
    web_tools
    build --quiet
    ORDO_TEST_PROGRAM=${ORDO_TEST_PROGRAM:-$target/debug/ordo} \
        node --test --test-concurrency 2 --test-reporter spec "$@"
}

section_python() {
    postgres_server
    ordo_python_venv
    build --quiet
    ORDO_TEST_PROGRAM=${ORDO_TEST_PROGRAM:-$target/debug/ordo} sdk/python/check ${only:+test -v -v "${only[@]}"}
}

section_java() { # [MAVEN-ARGUMENT]...
    local names
    postgres_server
    build --quiet
    if ((${#only[@]})); then
        # Surefire takes the classes *Test, and Failsafe those that end in IT.
        names=$(IFS=, && echo "${only[*]}")
        set -- "$@" -Dquick "-Dtest=$names,!*IT" "-Dit.test=$names,!*Test" -D{surefire,failsafe}.failIfNoSpecifiedTests=false
    fi
    ORDO_TEST_PROGRAM=${ORDO_TEST_PROGRAM:-$target/debug/ordo} maven "$@" verify
}

# A test is named DRIVER:CASE, or `self-test`.
conformance() { # DRIVER ARGUMENT...
    local name cases=()
    for name in "${only[@]}"; do
        if [[ $name == "$1":* ]]; then cases+=(--only "${name#*:}"); fi
    done
    if ((${#only[@]})) && [[ -z ${cases[*]} && " ${only[*]} " != *" $1 "* ]]; then return; fi
    echo "Driver: $1"
    "$target/debug/conformance" "$2" "${cases[@]}" "${@:3}"
}

section_conformance() {
    local status=0
    build --quiet
    drivers
    conformance rust run || status=$?
    conformance python run -- "${python_driver[@]}" || status=$?
    conformance java run -- "${java_driver[@]}" || status=$?
    return "$status"
}
