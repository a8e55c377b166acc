# shellcheck shell=bash
# The sections that check formats, lints, licenses, compatibility and manifests.

section_format() {
    rust_components
    cargo fmt --all --check
}

section_protos() {
    local release
    python_tools
    "$buf" lint
    "$buf" format --diff --exit-code
    "$buf" build --path proto/ordo/v1 --output "$TMPDIR/current.binpb"
    for release in "$released"/*.binpb; do
        "$buf" breaking "$TMPDIR/current.binpb" --against "$release"
    done
}

section_licenses() {
    ordo_cargo_tool cargo-deny "$cargo_deny"
    cargo deny --locked --log-level error check licenses bans sources
}

section_advisories() {
    ordo_cargo_tool cargo-deny "$cargo_deny"
    cargo deny --locked check advisories
}

# Clippy has no lints for these. The options of grep let a pattern span lines.
forbid_in_rust() { # ADVICE PATTERN
    local files
    if files=$(grep --recursive --include '*.rs' --files-with-matches --null-data --perl-regexp "$2" crates simulations tests); then
        printf 'tests/run: %s, in:\n%s\n' "$1" "$files" >&2
        return 1
    elif (($? > 1)); then
        return 1
    fi
}

section_lints() {
    forbid_in_rust 'give each value a let of its own' '\blet \([^=;]*\) =\s*(\((?:[^()]++|(?1))*\));'
    forbid_in_rust 'use if instead of a filter that ignores its item' '\.filter\((move )?\|_\|'
    forbid_in_rust 'use if instead of adding a boolean' '[-+]=\s*u\w+::from\((!|[^;]*(\b(is|has)_| [=!<>]=? ))'
    if [[ -n $build_lints ]]; then
        echo "The build was done by clippy, with warnings denied."
        return
    fi
    rust_components
    cargo clippy --locked --workspace --all-targets -- --deny warnings
}

section_scripts() {
    node_tools
    tests/web/node_modules/.bin/eslint --config tests/web/eslint.config.js crates/web/assets tests/web
    tests/web/node_modules/.bin/tsc --project tests/web
}

# RUSTDOCFLAGS would replace the flags of .cargo/config.toml; --config adds to them.
section_docs() {
    cargo doc --locked --workspace --no-deps --config "build.rustdocflags = ['--deny', 'warnings']"
}

section_surface() {
    build --quiet
    "$target/debug/surface" check "$released/items.txt" --ordo "$target/debug/ordo"
}

section_references() {
    build --quiet
    "$target/debug/surface" check-docs docs/reference --ordo "$target/debug/ordo"
}

section_manifests() {
    manifest_tools
    if ! { command -v helm && command -v docker-compose && command -v actionlint && command -v shellcheck; } >/dev/null; then
        skip "the manifests need micromamba, or helm, docker-compose, actionlint and shellcheck"
        return
    fi
    actionlint .github/workflows/*.yml
    shellcheck --external-sources cluster/{env,package,release,build,demo,packaging/{image,rpm}} tests/{packages/release,compare/{handlers,figures}} tests/platforms/*.sh
    shellcheck --external-sources --check-sourced tests/run .ci/run
    shellcheck --shell bash cluster/helm/check-cluster.sh
    sdk/python/check scripts
    build --quiet
    "$ORDO_TEST_PYTHON" -B tests/packages/manifests.py "$target/debug/ordo"
}
