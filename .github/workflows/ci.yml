name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

env:
  RAFTDECK_NO_SKIPS: "1"

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  run:
    runs-on: ubuntu-24.04
    # Some tests mount file systems and make namespaces.
    container:
      image: rust:bookworm
      options: --privileged --init --shm-size 8g
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - id: dependencies
        run: echo "key=$(.ci/dependencies key)" >>"$GITHUB_OUTPUT"
      - uses: actions/cache@v4
        with:
          path: ~/.cache/raftdeck/dependencies
          key: dependencies-${{ steps.dependencies.outputs.key }}
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@v5
        with:
          name: failed-tests
          path: |
            /tmp/rd-test-*
            /dev/shm/rd-test-*
            /tmp/raftdeck-docs-*
            /tmp/pytest-of-root
            !**/reserve

  # The two commands of the README. Without a terminal, the demo narrates a short script.
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup update stable && rustup default stable
      - run: cargo build --workspace --bins && target/debug/raftdeck demo
      - run: cargo test --workspace
