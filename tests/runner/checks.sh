# shellcheck shell=bash
# The sections that check formats, lints, licenses, compatibility and manifests.

section_format() {
    rust_components
    cargo fmt --all --check
}

section_protos() {
    python_tools
    "$buf" lint
    "$buf" format --diff --exit-code
    git archive --output "$TMPDIR/previous.tar" "${releases[0]}" proto
    "$buf" breaking --against "$TMPDIR/previous.tar" --against-config buf.yaml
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
    local files sources
    mapfile -t sources < <(git ls-files '*.rs')
    : "${sources:?git lists no Rust files}"
    if files=$(grep --files-with-matches --null-data --perl-regexp "$2" "${sources[@]}"); then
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
    rust_components
    cargo clippy --locked --quiet --package ordo-instructions --benches --features harness -- --deny warnings
    if [[ -n ${ORDO_TEST_CLIPPY:-} ]]; then
        echo "The build was done by clippy, with warnings denied."
        return
    fi
    cargo clippy --locked --workspace --all-targets -- --deny warnings
}

section_scripts() {
    node_tools
    git ls-files '*.js' | xargs tests/web/node_modules/.bin/eslint --config tests/web/eslint.config.js
    tests/web/node_modules/.bin/tsc --project tests/web
}

# RUSTDOCFLAGS would replace the flags of .cargo/config.toml; --config adds to them.
section_docs() {
    cargo doc --locked --workspace --no-deps --config "build.rustdocflags = ['--deny', 'warnings']"
}

section_references() {
    build --quiet
    "$target/debug/surface" check-docs docs/reference --ordo "$target/debug/ordo"
}

shell_scripts() { # those that git knows, by their names or their first lines
    {
        git ls-files '*.sh'
        git grep --line-number -I -E '^(#!.*[/ ](ba)?sh$|# shellcheck shell=)' | sed -n 's/^\([^:]*\):1:.*/\1/p'
    } | sort -u
}

section_manifests() {
    manifest_tools
    if ! { command -v helm && command -v docker-compose && command -v actionlint && command -v shellcheck; } >/dev/null; then
        skip "the manifests need micromamba, or helm, docker-compose, actionlint and shellcheck"
        return
    fi
    actionlint .github/workflows/*.yml
    # The scripts that tests/run sources are checked as a part of it.
    shell_scripts | grep -v '^tests/runner/' | xargs shellcheck --external-sources --check-sourced
    sdk/python/check scripts
    build --quiet
    "$ORDO_TEST_PYTHON" -B tests/packages/manifests.py "$target/debug/ordo"
}
