#!/usr/bin/env bash
# Fetches the tools of a platform, packages the programs, and runs the platform's test in sandbox.sh.
# The artifacts are those in ORDO_TEST_ARTIFACTS, or else made around ORDO. ORDO_TEST_ACDC07A4 is the program of 0.8.0.
#
# Usage: run.sh (kubernetes | systemd | compose | keycloak) ORDO [COMMAND...]    a command replaces the test, such as bash
set -euo pipefail
platform=$1 ordo=$2
cd "$(dirname "$0")/../.."
. cluster/env
export TOOLS=$ORDO_CACHE/platform-$platform
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
chmod 755 "$work"
PATH=$work/bin:$PWD/tests/platforms:$TOOLS/usr/bin:$TOOLS/usr/sbin:$PATH

# Installing these would enable services, or upgrade the machine's systemd.
unpack() { # PACKAGE...
    local package
    if [[ -f $TOOLS/unpacked ]]; then return; fi
    mkdir "$work/downloads"
    (cd "$work/downloads" && apt-get -qq -o APT::Sandbox::User=root download "$@")
    for package in "$work"/downloads/*.deb; do dpkg --extract "$package" "$TOOLS"; done
    touch "$TOOLS/unpacked"
}

tools_kubernetes() {
    unpack containerd runc containernetworking-plugins
    ordo_helm
    ordo_conda_program kubelet kubernetes-server 1.34.3
    ordo_conda_program kubectl kubernetes-client 1.34.3
    ordo_conda_program etcd etcd 3.4.16
    ordo_conda_program coredns coredns 1.8.4
    ordo_conda_program rclone rclone 1.73.3
}

tools_systemd() {
    unpack systemd-container libsystemd-shared
    ordo_conda_program rclone rclone 1.73.3
    if [[ -d $TOOLS/root ]]; then return; fi
    rm -rf --one-file-system "$TOOLS/root.part"
    unshare --mount debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,adduser,sudo,ca-certificates bookworm \
        "$TOOLS/root.part" ${ORDO_TEST_MIRROR:+"$ORDO_TEST_MIRROR"} | tail -n 3
    mv "$TOOLS/root.part" "$TOOLS/root"
}

tools_compose() {
    unpack docker.io containerd runc tini
    ordo_conda_program docker-compose docker-compose 5.5.1
}

tools_keycloak() {
    (cd "$work" && mvn --batch-mode --quiet org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy \
        -Dartifact=org.keycloak:keycloak-quarkus-dist:26.4.7:tar.gz -DoutputDirectory=. && tar --extract --file keycloak-*.tar.gz)
}

# Each of these takes a program, its version, and the `cluster` directory of that version.
package_compose() {
    local files=$work/files-$2
    install -D --strip "$1" "$files/ordo"
    touch "$files/THIRD-PARTY-LICENSES.txt"
    SOURCE_DATE_EPOCH=0 cluster/packaging/image "$files" "$files/image" "$work/ordo-$2-image.tar"
}

package_kubernetes() {
    package_compose "$@"
    helm package --destination "$work" "$3/helm"
}

package_systemd() {
    local root=$work/files-$2 architecture debian
    debian=$(find "$3" -type d -name debian) # its place differs between versions
    architecture=$(dpkg --print-architecture)
    install -D --strip "$1" "$root/usr/bin/ordo"
    # The units hide the home directories, where a shared RocksDB usually is.
    ldd "$1" | awk '$3 ~ /^\// && $3 !~ /^\/(usr\/)?lib/ {print $3}' | xargs -r install -D --strip -t "$root/usr/local/lib"
    install -D -m 644 -t "$root/usr/lib/systemd/system" "$debian"/*.service
    install -D -m 644 -t "$root/etc/ordo" "$debian"/*.toml
    install -D -t "$root/DEBIAN" "$debian"/{postinst,prerm,postrm}
    printf '/etc/ordo/%s.toml\n' node gateway web >"$root/DEBIAN/conffiles"
    echo 'activate-noawait ldconfig' >"$root/DEBIAN/triggers"
    printf '%s\n' 'Package: ordo' "Version: $2-1" "Architecture: $architecture" 'Maintainer: Test <test@example.invalid>' \
        'Description: Ordo' >"$root/DEBIAN/control"
    dpkg-deb -Znone --build "$root" "$work/ordo_$2-1_$architecture.deb"
}

if ! hash ip iptables umoci debootstrap jq curl openssl 2>/dev/null; then
    ordo_install iproute2 iptables umoci debootstrap jq curl openssl
fi
"tools_$platform"
mkdir "$work/bin"
if [[ -n ${ORDO_TEST_ARTIFACTS:-} ]]; then
    cp "$ORDO_TEST_ARTIFACTS"/*.{deb,tgz,tar} "$work/"
    dpkg-deb --fsys-tarfile "$work"/*.deb | tar --extract --directory "$work" --strip-components 2 ./usr/bin/ordo
else
    cp "$ordo" "$work/bin/ordo"
    if [[ $platform != keycloak ]]; then "package_$platform" "$ordo" "$("$ordo" -V | cut -d' ' -f2)" cluster; fi
fi
if [[ $platform =~ kubernetes|systemd ]]; then
    git archive --prefix old/ acdc07a4 cluster | tar --extract --directory "$work"
    "package_$platform" "$ORDO_TEST_ACDC07A4" 0.8.0 "$work/old/cluster"
fi
shift 2
if (($# == 0)); then set -- "$(python3 -c 'import sys; print(sys.executable)')" -B -u "$PWD/tests/platforms/on_$platform.py"; fi
sandbox.sh "$work" "$@"
