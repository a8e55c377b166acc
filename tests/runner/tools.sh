# shellcheck shell=bash
# Installs the tools that sections need, into the cache outside the checkout.

cargo_deny=0.19.0
cargo_nextest=0.9.132
cargo_fuzz=0.13.2
actionlint=1.7.12
shellcheck=0.11.0
compose=5.5.1
seaweedfs=4.18 # an S3 server
nodejs=26 # unless a later version is installed
python_packages=(
    buf-bin==1.75.0 # the linter of the protos
    PyYAML==6.0.5 # reads what Helm renders
    hl7==0.6.2 hl7apy==1.3.5 mllp-https==1.2.41 # HL7 clients and servers that no one here wrote (tests/peers)
    requests==2.34.2 certifi==2026.10.19.post1 charset-normalizer==3.5.3 idna==3.22 urllib3==2.8.1 # of mllp-https
    aiosmtpd==1.4.6 atpublic==9.0.0 attrs==26.2.0 # a mail server for `ordo demo shipping`, and what it needs
    grpcio==1.86.1 grpcio-reflection==1.86.1 protobuf==7.37.1 typing_extensions==4.16.0 # another gRPC client
    standardwebhooks==1.4.2 # verifies the signatures of webhooks
    schemathesis==4.32.5 hypothesis==6.179.0 # tests the HTTP API against its OpenAPI document
    jsonschema_rs==0.60.3 # the latest that schemathesis allows
)

rust_components() {
    if ! { cargo fmt --version && cargo clippy --version; } >/dev/null 2>&1; then
        rustup component add rustfmt clippy
    fi
}

nextest_tool() {
    ordo_cargo_tool cargo-nextest "$cargo_nextest"
}

callgrind_tools() {
    local library
    if ! { command -v valgrind && command -v jq; } >/dev/null; then ordo_install valgrind jq; fi
    # The runner must have the library's version. It only waits for callgrind, so it is not optimized.
    library=$(cargo pkgid --locked gungraun)
    CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off ordo_cargo_tool gungraun-runner "${library##*@}"
}

python_tools() {
    local venv
    venv=$(ordo_python "${python_packages[@]}")
    export ORDO_TEST_PYTHON=$venv/bin/python
    buf=$venv/bin/buf
}

# Without micromamba the tests that need it are skipped, which is an error in continuous integration.
s3_server() {
    local prefix=$ORDO_CACHE/seaweedfs-$seaweedfs
    if [[ -n ${ORDO_TEST_WEED:-} ]]; then return; fi
    if [[ ! -x $prefix/bin/weed ]] && ! ordo_conda seaweedfs "$seaweedfs"; then
        echo "tests/run: no S3 server; install micromamba, or set ORDO_TEST_WEED to the weed of SeaweedFS" >&2
        return
    fi
    export ORDO_TEST_WEED=$prefix/bin/weed
}

has_browser() {
    { command -v chromium && command -v chromedriver; } >/dev/null
}

browser() {
    if ! has_browser; then ordo_install chromium chromium-driver; fi
}

# Only tests need Node.js. `npm ci` writes node_modules/.package-lock.json last.
node_tools() {
    if ! ordo_has_version "$nodejs" node --version; then ordo_conda_program node nodejs "$nodejs" || true; fi
    if ! { ordo_has_version "$nodejs" node --version && command -v npm >/dev/null; }; then
        echo "tests/run: Node.js $nodejs or later is needed, with npm; install it from https://nodejs.org, or install micromamba" >&2
        return 2
    fi
    if [[ ! tests/web/node_modules/.package-lock.json -nt tests/web/package-lock.json ]]; then
        npm ci --prefix tests/web --ignore-scripts --no-audit --no-fund --loglevel error
    fi
}

postgres_server() {
    if ! { command -v initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb'; } >/dev/null; then ordo_install postgresql; fi
}

# Unlike mariadb-server, this package starts no service.
mariadb_server() {
    if ! { command -v mariadbd || [[ -x /usr/sbin/mariadbd ]]; } >/dev/null; then ordo_install mariadb-server-core; fi
}

maven() {
    ordo_java
    (cd sdk/java && mvn --batch-mode --no-transfer-progress "-Djava.io.tmpdir=$TMPDIR" "$@")
}

# The command lines of the conformance drivers, which are built if they are not current.
drivers() {
    ordo_python_venv
    sdk/python/check setup
    maven --quiet -Dquick -DskipTests --projects conformance --also-make package
    python_driver=(sdk/python/check driver)
    java_driver=(java -jar sdk/java/conformance/target/driver.jar)
}

end_to_end_tools() {
    python_tools
    s3_server
    browser || true # `can_run` reports the test that needs it
    if ! { command -v openssl && command -v jq && command -v curl; } >/dev/null; then ordo_install openssl jq curl; fi
    if ((EUID == 0)) && ! command -v ip >/dev/null; then ordo_install iproute2; fi
}

manifest_tools() {
    ordo_helm || true
    ordo_conda_program actionlint actionlint "$actionlint" || true
    ordo_conda_program shellcheck shellcheck "$shellcheck" || true
    ordo_conda_program docker-compose docker-compose "$compose" || true
    if ! command -v systemd-analyze >/dev/null; then ordo_install systemd; fi
    if ! { command -v curl && command -v jq; } >/dev/null; then ordo_install curl jq; fi
    python_tools
}

web_tools() {
    node_tools
    python_tools
    browser
    prometheus_tools
}

prometheus_tools() {
    if ! { command -v prometheus && command -v promtool; } >/dev/null; then ordo_install prometheus; fi
    if ! command -v promtool >/dev/null; then ordo_install promtool; fi # a package of its own since Debian 13
}

# Installs all tools at once, so that sections that run side by side do not install the same one.
section_tools() {
    nextest_tool
    end_to_end_tools
    manifest_tools
    web_tools
    postgres_server
    ordo_java
}
