# shellcheck shell=bash
# The sections that write files of the checkout.

section_record-surface() {
    local version module
    python_tools
    build --quiet
    version=$("$target/debug/ordo" --version)
    "$target/debug/surface" extend "$released/items.txt" --ordo "$target/debug/ordo"
    "$buf" build --path proto/ordo/v1 --exclude-source-info --output "$released/${version##* }.binpb"
    # The SDKs' records replace those of the previous release, once griffe and japicmp have compared them.
    sdk/python/check api --record
    maven --quiet -Drecord -Dtest=ReleasedSurfaceTest -Dsurefire.failIfNoSpecifiedTests=false \
        --projects client,jdbc,junit,opentelemetry,spring-boot-starter,jms-bridge --also-make clean verify
    for module in client jdbc junit opentelemetry spring-boot-starter; do
        jar --create --no-manifest --date 2026-01-01T00:00:00Z --file "$released/java/ordo-$module.jar" \
            -C "sdk/java/$module/target/classes" io
    done
}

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
