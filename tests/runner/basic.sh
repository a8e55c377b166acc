# shellcheck shell=bash
# The sections that `tests/run` runs without arguments. They use plain cargo, so there is nothing to install.

# Together, these packages give their dependencies the same features as the whole workspace does, so a later build of
# the workspace compiles nothing again. The section `cargo` checks that.
basic_packages=(--package={ordo-core,ordo-storage,ordo-client,ordo-gateway,ordo-tests,simulations})
# Modules of the end-to-end tests. Both run three nodes and kill the leader.
basic_modules=(delivery:: faults::kill::)

# Prints a filterset of nextest for the tests that `tests/run rest` leaves out.
already_run() {
    if [[ $scope != rest ]]; then
        echo 'none()'
        return
    fi
    printf '(package(/^ordo-(core|storage|client|gateway)$/)'
    printf ' | (binary(end_to_end) & test(%s))' "${basic_modules[@]}"
    printf ')'
}

section_basic-build() {
    if [[ -n ${ORDO_TEST_CLIPPY:-} ]]; then rust_components; fi
    build_packages "${basic_packages[@]}" "$@"
}

# Cargo cannot build the tests of some packages and run only those of others. It therefore starts each test program
# through a shell, which passes over the programs of the two packages that have sections of their own.
section_basic-unit() {
    # shellcheck disable=SC2016 # expanded by that shell
    local runner='case $CARGO_PKG_NAME in ordo-tests | simulations) ;; *) exec "$@" ;; esac'
    section_basic-build --quiet
    unit_test_sizes cargo test --locked --quiet --no-fail-fast "${basic_packages[@]}" --tests \
        --config "target.$(rustc --print host-tuple).runner = ['sh', '-c', '$runner', 'sh']" -- "${only[@]}"
}

section_basic-processes() {
    section_basic-build --quiet
    cargo test --locked "${basic_packages[@]}" --test end_to_end -- --test-threads 4 "${only[@]:-${basic_modules[@]}}"
}

section_basic-simulations() {
    section_basic-build --quiet
    fault_seeds
}
