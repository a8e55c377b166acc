# `tests/run protos` lints, and runs `buf breaking` against the previous release.
version: v2
modules:
  # Users generate code from the public protos.
  - path: proto
    excludes: [proto/ordo/internal]
    breaking:
      use: [FILE]
  # The internal messages are stored in logs and backups, and sent between nodes of two releases.
  - path: proto
    includes: [proto/ordo/internal]
    breaking:
      use: [WIRE]
lint:
  use: [STANDARD]
