name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    # The tests make network namespaces, and keep their files in /dev/shm.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged --tmpfs /dev/shm:exec,size=8g
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # tests compare with earlier versions
      - uses: mamba-org/setup-micromamba@v2
      - uses: stCarolas/setup-maven@v5
        with:
          maven-version: 3.10.3
      # The checkout belongs to the runner's user, not to the container's.
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/run

  release:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-latest
    # The artifacts are tested in namespaces.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - uses: stCarolas/setup-maven@v5
        with:
          maven-version: 3.10.3
      - run: git config --global --add safe.directory "$PWD"
      # The image gets this system's libraries.
      - run: apt-get update && apt-get --yes upgrade
      - run: cluster/release "$GITHUB_REF_NAME"
      - run: ORDO_TEST_ARTIFACTS=target/artifacts tests/run release
      - uses: actions/upload-artifact@v4
        with:
          name: ordo-${{ github.ref_name }}
          path: target/artifacts
          if-no-files-found: error
