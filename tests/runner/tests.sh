# shellcheck shell=bash
# The sections of `tests/run all` that run tests.

# Given files, a fuzz target runs each of them once.
section_corpus() {
    local name
    build --quiet
    for name in $(fuzz_targets); do
        run_fuzzer "$target/debug/$name" "tests/fuzz/corpus/$name"/*
    done
}

unit_test_sizes() { # COMMAND...
    PROPTEST_CASES=${PROPTEST_CASES:-128} ORDO_LOG_SEEDS=${ORDO_LOG_SEEDS:-100} "$@"
}

# The longest of these tests mostly wait.
section_unit() {
    local status=0
    local -x NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$((2 * $(nproc)))}
    unit_test_sizes regular_tests "(not package(ordo-tests)) - $(already_run)" &
    wait $! || status=$?
    # Nextest runs no examples of the documentation.
    if ((${#only[@]} == 0)); then cargo test --locked --workspace --doc; fi
    return "$status"
}

# Simulations do not depend on real time, so they yield to other sections. At the lowest priority they would
# starve on a busy machine.
fault_seeds() {
    # Seed 4 is the first that requires roles.
    nice -n 5 "$target/debug/simulations" --from 4 --seeds 4 --jobs "$(nproc)"
}

section_simulations() {
    build --quiet
    if [[ $scope != rest ]]; then fault_seeds; fi
    nice -n 5 "$target/debug/simulations" --from 4 --replay 1 --recorded --jobs "$(nproc)"
    # Between them, seeds 5 and 6 have a gap in the archive, restores and a recovery.
    nice -n 5 "$target/debug/simulations" --scenario disaster --from 5 --replay 1 --seeds 4 --jobs "$(nproc)"
    nice -n 5 "$target/debug/simulations" --scenario partial --seeds 2 --jobs "$(nproc)"
    nice -n 5 "$target/debug/simulations" --scenario progress --seeds 1 --jobs "$(nproc)"
    # With real clocks, this seed's trace depends on the pauses of its process.
    nice -n 5 "$target/debug/simulations" --scenario progress --from 3 --replay 1
    nice -n 5 "$target/debug/simulations" --scenario members --replay 1 --seeds 4 --jobs "$(nproc)"
    # A leader of the other history announces a commit beyond a follower's log.
    nice -n 5 "$target/debug/simulations" --scenario members --seed 1155
    # A request arrives at the instant at which the previous one is answered.
    nice -n 5 "$target/debug/simulations" --scenario members --seed 1291
    nice -n 5 "$target/debug/simulations" --scenario gateway --seeds 4 --jobs "$(nproc)"
    nice -n 5 "$target/debug/simulations" --scenario repairs --replay 1 --seeds 4 --jobs "$(nproc)"
    nice -n 5 "$target/debug/simulations" --scenario outages --seed 19
    # A consumer that names no receiver restarts during a reported outage.
    nice -n 5 "$target/debug/simulations" --scenario outages --seed 122
}

section_processes() {
    end_to_end_tools
    regular_tests "package(ordo-tests) - $(already_run)"
}

# The samples are not part of the project, so continuous integration may lack them too.
section_public-data() {
    if [[ -z ${ORDO_TEST_DATA:-} ]]; then
        not_run "public-data (needs ORDO_TEST_DATA, which docs/internals/testing.md describes)"
        return
    fi
    end_to_end_tools
    ORDO_TEST_DATA=$(realpath "$ORDO_TEST_DATA") ignored_tests 'test(public_data::)'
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
    # A report does not name the files of its tests, so each file gets its own.
    basename --multiple "$@" | ORDO_TEST_PROGRAM=${ORDO_TEST_PROGRAM:-$target/debug/ordo} xargs --max-procs 2 --replace \
        node --test --test-reporter spec --test-reporter-destination stdout \
        --test-reporter junit --test-reporter-destination "$reports/$section/{}.xml" 'tests/web/{}'
}

python_check() { # COMMAND [PYTEST-ARGUMENT]...
    postgres_server
    ordo_python_venv
    build --quiet
    # This family of reports names the file of each test.
    ORDO_TEST_PROGRAM=${ORDO_TEST_PROGRAM:-$target/debug/ordo} sdk/python/check "$@" -v -v \
        --junit-xml "$reports/$section/$1.xml" --override-ini junit_family=xunit1
}

section_python() {
    if ((${#only[@]})); then python_check test "${only[@]}"; else python_check all; fi
}

section_java() { # [MAVEN-ARGUMENT]...
    local names status=0
    postgres_server
    build --quiet
    if ((${#only[@]})); then
        # Surefire takes the classes *Test, and Failsafe those that end in IT.
        names=$(IFS=, && echo "${only[*]}")
        set -- "$@" -Dquick "-Dtest=$names,!*IT" "-Dit.test=$names,!*Test" -D{surefire,failsafe}.failIfNoSpecifiedTests=false
    fi
    ORDO_TEST_PROGRAM=${ORDO_TEST_PROGRAM:-$target/debug/ordo} maven "$@" verify || status=$?
    # The modules also have reports of earlier runs.
    find sdk/java/*/target/*-reports -name 'TEST-*.xml' -newer "$reports/$section" -exec cp -t "$reports/$section" {} +
    return "$status"
}

# A test is named DRIVER:CASE.
conformance() { # DRIVER [OPTION...] [-- COMMAND-LINE]
    local name cases=()
    for name in "${only[@]}"; do
        if [[ $name == "$1":* ]]; then cases+=(--only "${name#*:}"); fi
    done
    if ((${#only[@]})) && [[ -z ${cases[*]} && " ${only[*]} " != *" $1 "* ]]; then return; fi
    echo "Driver: $1"
    "$target/debug/conformance" run --junit "$reports/$section/$1.xml" "${cases[@]}" "${@:2}"
}

section_conformance() {
    local status=0
    build --quiet
    drivers
    conformance rust || status=$?
    conformance python -- "${python_driver[@]}" || status=$?
    conformance java -- "${java_driver[@]}" || status=$?
    return "$status"
}
