# shellcheck shell=bash
# Builds the programs, and selects and runs Rust tests and fuzz targets.

# `--tests` gives the programs the same dependencies as the tests.
built=
build_lints=
build() {
    if [[ -z $built ]]; then cargo build --locked --workspace --bins --tests "$@"; fi
    built=yes
}

# With tests named on the command line, it runs those instead of the ones that the options select.
rust_tests() { # CARGO-OPTION... -- [TEST-OPTION]...
    local options=()
    while [[ $1 != -- ]]; do options+=("$1") && shift; done
    shift
    if ((${#only[@]})); then set -- --include-ignored --exact "${only[@]}"; fi
    cargo test --locked --workspace --no-fail-fast "${options[@]}" -- "$@"
}

test_names() { # CARGO-OPTION... -- [TEST-OPTION]...
    cargo test --quiet --locked --workspace "$@" --list | sed -n 's/: test$//p'
}

# Whether this machine has all that the reason of an ignored test names. Root in a container may lack the capabilities.
can_run() { # REASON
    if [[ $1 == *'needs root'* ]] && ! unshare --mount --net true 2>/dev/null; then return 1; fi
    if [[ $1 == *Chromium* ]] && ! has_browser; then return 1; fi
    [[ ! $1 =~ ORDO_TEST_[A-Z]+ || -n ${!BASH_REMATCH[0]:-} ]]
}

# Runs the selected tests, and of the ignored ones among them those whose reason matches and that can run here.
tests_that_can_run() { # REASON-PATTERN CARGO-OPTION... -- [TEST-OPTION]...
    local pattern=$1 options=() names ignored reasons name reason
    shift
    while [[ $1 != -- ]]; do options+=("$1") && shift; done
    build --quiet
    names=$(test_names "${options[@]}" "$@")
    if [[ -z $names ]]; then
        echo "tests/run: no test matches ${options[*]} $*" >&2
        return 1
    fi
    if ((${#only[@]})); then
        names=$(grep -Fx -f <(printf '%s\n' "${only[@]}") <<<"$names") || return 0
        pattern=.
    fi
    # A test program prints the reason only where it passes over the test.
    mapfile -t ignored < <(test_names "${options[@]}" -- --ignored | grep -Fx "$names")
    reasons=$(cargo test --quiet --locked --workspace "${options[@]}" -- --format pretty --exact '' "${ignored[@]}")
    for name in "${ignored[@]}"; do
        reason=$(sed -n "s/^test $name \.\.\. ignored, //p" <<<"$reasons")
        if [[ ${reason:?is missing for the ignored test $name} =~ $pattern ]]; then
            if can_run "$reason"; then continue; fi
            skip "$name ($reason)"
        fi
        names=$(grep -Fxv "$name" <<<"$names") || return 0
    done
    # shellcheck disable=SC2086 # one name on each line
    cargo test --locked --workspace --no-fail-fast "${options[@]}" -- --include-ignored --exact $names
}

# Includes the tests that are ignored only because they need root or a tool.
process_tests() { # CARGO-OPTION... -- [TEST-OPTION]...
    tests_that_can_run '^needs (root|ORDO_TEST_)' "$@"
}

ignored_tests() { # TARGET [FILTER]: runs the ignored tests of a test target, or of `all`
    local targets=(--test "$1")
    if [[ $1 == all ]]; then targets=(--tests); fi
    RUST_TEST_NOCAPTURE=1 RUST_TEST_THREADS=1 tests_that_can_run . "${targets[@]}" -- --ignored "${@:2}"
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

# Each release is built once for the RocksDB in use, with little optimization, and kept in the cache.
earlier_releases() { # [COMMIT]...
    local commit program crate settings
    settings=(--config profile.release.opt-level=0 --config profile.release.codegen-units=16 --config 'profile.release.lto="off"')
    for crate in core wire storage; do settings+=(--config "profile.release.package.ordo-$crate.opt-level=1"); done
    for commit in "${@:-${releases[@]}}"; do
        program=$ORDO_CACHE/ordo-$commit-$(ordo_cache_key "$ROCKSDB_LIB_DIR")
        if [[ ! -x $program ]]; then
            mkdir "$TMPDIR/$commit"
            # --touch: with its old dates the second source would look built already.
            git archive "$commit" | tar --extract --touch --directory "$TMPDIR/$commit"
            # They deny warnings, of which a newer compiler may find more.
            (cd "$TMPDIR/$commit" && CARGO_INCREMENTAL=0 CARGO_PROFILE_RELEASE_DEBUG=false \
                cargo build --release --locked --bin ordo --target-dir "$TMPDIR/target" "${settings[@]}" \
                --config "target.$(rustc --print host-tuple).rustflags = ['--cap-lints', 'warn']")
            cp "$TMPDIR/target/release/ordo" "$program.part"
            mv "$program.part" "$program"
        fi
        export "ORDO_TEST_${commit^^}=$program"
    done
}

# For measurements. They share the build of `cluster/build`.
release_program() {
    if [[ -z ${ORDO_TEST_PROGRAM:-} ]]; then ORDO_TEST_PROGRAM=$(cluster/build); fi
    export ORDO_TEST_PROGRAM
}

section_build() {
    if [[ -n $build_lints ]]; then
        ORDO_TEST_CLIPPY=yes build --all-targets
    else
        build --examples
    fi
}

plain_cargo() { # ARGUMENT...: as in a new terminal
    env -u ROCKSDB_LIB_DIR -u ROCKSDB_STATIC -u LD_LIBRARY_PATH cargo --locked --quiet "$@"
}

section_cargo() {
    local built_units tested_units programs report
    build --quiet --examples
    built_units=$(plain_cargo build --message-format json)
    tested_units=$(plain_cargo test --no-run --message-format json)
    if grep -F '"fresh":false' <<<"$built_units"$'\n'"$tested_units" | grep -o '"package_id":"[^"]*"'; then
        echo "tests/run: plain cargo rebuilt these; see the default features in crates/test-support/Cargo.toml" >&2
        return 1
    fi
    programs=$(sed -n 's|.*"executable":"[^"]*/\([^"]*\)".*|\1|p' <<<"$built_units")
    diff <(echo ordo) <(echo "$programs")
    # The end-to-end tests bring the program with them, and a test program finds the shared library.
    plain_cargo test --test end_to_end --no-run --message-format json | grep -o '"executable":"[^"]*/ordo"'
    plain_cargo test --test storage -- --list >/dev/null
    # A test that lacks its tool is named, and is not run.
    report=$(CI='' ORDO_TEST_WEED='' temporary=$(mktemp -d) process_tests --test end_to_end -- a_bucket_that_refuses)
    [[ $report == 'Not run: disaster::'*' (needs ORDO_TEST_WEED)' ]]
}
