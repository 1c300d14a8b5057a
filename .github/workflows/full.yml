name: Slow checks

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The next job is `packages`.
      - id: list
        run: |
          steps=$(.ci/run --list release search | jq --raw-input --null-input --compact-output '[inputs] - ["packages"]')
          echo "steps=$steps" >>"$GITHUB_OUTPUT"

  build:
    runs-on: ubuntu-24.04
    container:
      image: rust:bookworm
      options: --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - run: .ci/run packages && tar -cf binaries.tar -C target/ci bin
      - uses: actions/upload-artifact@v5
        with:
          name: binaries
          path: binaries.tar

  # One job for each step, because together they take longer than a job may. All test the same binaries.
  step:
    needs: [list, build]
    runs-on: ubuntu-24.04
    # The steps need Debian and root, except those that use the Docker engine of the runner.
    container:
      image: ${{ !contains(fromJSON('["containers", "full_nodes", "teams"]'), matrix.step) && 'rust:bookworm' || '' }}
      options: --privileged --init --shm-size 8g
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The upgrade builds the last release.
          persist-credentials: false
      - uses: ./.github/actions/tools
      - uses: actions/download-artifact@v5
        with:
          name: binaries
          path: target
      - run: tar -xf target/binaries.tar -C target && RAFTDECK_BIN=target/bin .ci/run "$STEP"
        env:
          STEP: ${{ matrix.step }}
