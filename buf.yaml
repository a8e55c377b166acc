# `tests/run protos` lints, and runs `buf breaking` against the descriptor sets in tests/surface/released.
version: v2
modules:
  - path: proto
lint:
  use: [STANDARD]
breaking:
  use: [FILE]
