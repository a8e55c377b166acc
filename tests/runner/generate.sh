# shellcheck shell=bash
# The sections that write files of the checkout.

section_generate-docs() {
    build --quiet
    "$target/debug/surface" write-docs docs/reference --ordo "$target/debug/ordo"
}

section_screenshots() {
    node_tools
    browser
    ORDO_TEST_PROGRAM=${ORDO_TEST_PROGRAM:-$(cluster/build any)} node tests/web/screenshots.js
}

section_record-seeds() {
    build --quiet
    "$target/debug/simulations" --record --jobs "$(nproc)"
}
