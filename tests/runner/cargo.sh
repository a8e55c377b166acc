# shellcheck shell=bash
# Builds the programs, and selects and runs Rust tests and fuzz targets.

# `--tests` gives the programs the same dependencies as the tests.
build_packages() { # CARGO-OPTION...
    RUSTC_WRAPPER=${RUSTC_WRAPPER:-$PWD/tests/rustc-wrapper} cargo build --locked --bins --tests "$@"
}

built=
build() {
    if [[ -z $built ]]; then build_packages --workspace "$@"; fi
    built=yes
}

named() { # TEST...: prints the filterset that selects them
    printf 'none()'
    if (($#)); then printf ' | test(=%s)' "$@"; fi
}

# Runs the tests that a filterset of nextest selects. With tests named on the command line, it runs only those among them.
rust_tests() { # FILTERSET [NEXTEST-OPTION]...
    local filter=$1 options=("${@:2}") settings
    build --quiet
    nextest_tool
    if ((${#only[@]})); then
        filter="($filter) & ($(named "${only[@]}"))"
        options=(--run-ignored all --no-tests pass)
    fi
    settings=$(mktemp --suffix .toml)
    echo "profile.default.junit.path = '$reports/$section/${settings##*/}.xml'" >"$settings"
    cargo nextest run --locked --workspace --tests --tool-config-file "ordo:$settings" --filterset "$filter" "${options[@]}"
}

# Prints a line for each ignored test that a filterset selects: its name and its reason. Nextest does not know the
# reasons; a test program prints them where it passes over a test.
ignored_with_reasons() { # FILTERSET
    local names
    names=$(cargo nextest list --locked --workspace --tests --cargo-quiet --run-ignored only --message-format oneline --filterset "$1")
    # shellcheck disable=SC2046 # one name on each line
    cargo test --quiet --locked --workspace --tests -- --format pretty --exact '' $(cut -d' ' -f2 <<<"$names") |
        sed -n 's/^test \([^ ]*\) \.\.\. ignored,/\1/p'
}

# Whether this machine has all that the reason of an ignored test names. Root in a container may lack the capabilities.
can_run() { # REASON
    if [[ $1 == *'needs root'* ]] && ! unshare --mount --net true 2>/dev/null; then return 1; fi
    if [[ $1 == *Chromium* ]] && ! has_browser; then return 1; fi
    [[ ! $1 =~ ORDO_TEST_[A-Z]+ || -n ${!BASH_REMATCH[0]:-} ]]
}

# Runs the selected tests, and of the ignored ones among them those whose reason matches and that can run here.
tests_that_can_run() { # REASON-PATTERN FILTERSET [NEXTEST-OPTION]...
    local pattern=$1 filter=$2 reasons name reason left_out=()
    build --quiet
    nextest_tool
    if ((${#only[@]})); then pattern=. filter="($filter) & ($(named "${only[@]}"))"; fi
    reasons=$(ignored_with_reasons "$filter")
    while read -r name reason; do
        if [[ -z $name ]]; then continue; fi
        if [[ $reason =~ $pattern ]]; then
            if can_run "$reason"; then continue; fi
            skip "$name ($reason)"
            local -x NEXTEST_NO_TESTS=pass
        fi
        left_out+=("$name")
    done <<<"$reasons"
    if [[ " ${*:3} " != *' --run-ignored '* ]]; then set -- "$@" --run-ignored all; fi
    rust_tests "($filter) - ($(named "${left_out[@]}"))" "${@:3}"
}

# Includes the tests that are ignored only because they need root or a tool.
regular_tests() { # FILTERSET
    tests_that_can_run '^needs (root|ORDO_TEST_)' "$1"
}

ignored_tests() { # FILTERSET: one at a time, with their output
    tests_that_can_run . "$1" --run-ignored only --no-capture
}

fuzz_targets() {
    basename --suffix .rs tests/fuzz/targets/*.rs
}

run_fuzzer() { # PROGRAM ARGUMENT...: shows libFuzzer's output only if it finds something
    local name=${1##*/} work input
    work=$(mktemp -d)
    # -rss_limit_mb finds what grows without bound.
    if "$@" -seed=1 -rss_limit_mb=1024 -timeout=60 -artifact_prefix="$work/" >"$work/log" 2>&1; then
        echo "$name: $(grep '^Done ' "$work/log" || echo "$(grep -c '^Executed ' "$work/log") inputs replayed")"
        return
    fi
    tail -n 100 "$work/log"
    for input in "$work"/*-*; do
        [[ -f $input ]] || continue
        printf 'To repeat it: base64 -d <<<%s >input; %q input\n' "$(base64 -w 0 "$input")" "$1"
    done
    return 1
}

# Builds the `ordo` of a release from the git history, unless PROGRAM exists.
build_release() { # COMMIT PROGRAM CARGO-OPTION...
    local source=$TMPDIR/$1
    if [[ -x $2 ]]; then return; fi
    mkdir -p "$source" "${2%/*}"
    # --touch: with its old dates the second source would look built already.
    git archive "$1" | tar --extract --touch --directory "$source"
    # They deny warnings, of which a newer compiler may find more.
    (cd "$source" && CARGO_INCREMENTAL=0 CARGO_PROFILE_RELEASE_DEBUG=false \
        cargo build --release --locked --bin ordo --target-dir "$TMPDIR/target" "${@:3}" \
        --config "target.$(rustc --print host-tuple).rustflags = ['--cap-lints', 'warn']")
    cp "$TMPDIR/target/release/ordo" "$2.part"
    mv "$2.part" "$2"
}

# Each release is built once for the RocksDB in use, with little optimization, and kept in the cache.
earlier_releases() { # [COMMIT]...
    local commit program crate settings
    settings=(--config profile.release.opt-level=0 --config profile.release.codegen-units=16 --config 'profile.release.lto="off"')
    for crate in core wire storage; do settings+=(--config "profile.release.package.ordo-$crate.opt-level=1"); done
    for commit in "${@:-${releases[@]}}"; do
        program=$ORDO_CACHE/ordo-$commit-$(ordo_cache_key "$ROCKSDB_LIB_DIR")
        build_release "$commit" "$program" "${settings[@]}"
        export "ORDO_TEST_${commit^^}=$program"
    done
}

# For measurements. They share the build of `cluster/build`.
release_program() {
    if [[ -z ${ORDO_TEST_PROGRAM:-} ]]; then ORDO_TEST_PROGRAM=$(cluster/build); fi
    export ORDO_TEST_PROGRAM
}

section_build() {
    if [[ -n ${ORDO_TEST_CLIPPY:-} ]]; then
        build --all-targets
    else
        build --examples
    fi
}

plain_cargo() { # ARGUMENT...: as in a new terminal
    env -u ROCKSDB_LIB_DIR -u ROCKSDB_STATIC -u LD_LIBRARY_PATH cargo --locked --quiet "$@"
}

features() { # CARGO-OPTION...: prints each package of that build with its features
    cargo tree --locked --prefix none --format '{p} {f}' "$@" | sed 's| (\*)$||' | sort -u
}

section_cargo() {
    local own report
    build --quiet
    # Cargo unifies the features of all packages that it builds. Those of the tests must not reach `ordo`.
    own=$(features --package ordo-cli --edges normal | grep '^ordo-')
    if grep -Fxv -f <(features --workspace --all-features) <<<"$own" ||
        grep -E '^ordo-(test-support|oracle|tests) ' <<<"$own" ||
        features --edges no-dev | grep '^tokio .*test-util' ||
        grep --text --only-matching 'ORDO_TEST_[A-Z_]*' "$target/debug/ordo"; then
        echo "tests/run: the lines above show code for tests that a build puts into ordo" >&2
        return 1
    fi
    if grep -Fxv -f <(features --workspace --edges no-build,no-proc-macro) \
        <(features "${basic_packages[@]}" --edges no-build,no-proc-macro); then
        echo "tests/run: the packages above have other features in basic_packages, so CI would compile them twice" >&2
        return 1
    fi
    # A test program finds the shared library.
    plain_cargo test --workspace --test storage -- --list >/dev/null
    # A test that lacks its tool is named, and is not run.
    report=$(CI='' ORDO_TEST_WEED='' temporary=$(mktemp -d) regular_tests 'test(a_bucket_that_refuses)')
    [[ $report == 'Not run: disaster::'*' (needs ORDO_TEST_WEED)' ]]
}
