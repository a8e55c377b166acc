# shellcheck shell=bash
# Decides whether clippy does the build. Both tests/run and .ci/run use this.

# Clippy can do the first build, which saves it a pass of its own over all dependencies and the workspace.
lint_in_first_build() {
    if [[ ! -e ${CARGO_TARGET_DIR:-target}/debug && ! -v RUSTC_WRAPPER ]]; then export ORDO_TEST_CLIPPY=yes; fi
}
