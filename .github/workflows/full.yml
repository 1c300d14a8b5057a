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
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      # `run` has its own workflow, and the next job is `install`.
      - id: list
        run: |
          parts=$(.ci/full --list --all | jq --raw-input --null-input --compact-output '[inputs] - ["tools", "cache", "run", "install"]')
          echo "parts=$parts" >>"$GITHUB_OUTPUT"

  build:
    runs-on: ubuntu-24.04
    container:
      image: rust:bookworm
      options: --init
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/tools
      - uses: actions/cache@v4
        with:
          path: ~/.cache/raftdeck/releases/*.*.*
          key: releases-${{ hashFiles('tui/tests/released/commits.txt') }}
      - run: .ci/full cache install && tar -cf binaries.tar -C "$(.ci/results)" bin
      - uses: actions/upload-artifact@v5
        with:
          name: binaries
          path: binaries.tar

  # One job for each part, because together they take longer than a job may. All test the same binaries.
  part:
    needs: [list, build]
    runs-on: ubuntu-24.04
    # The parts need Debian and root, except those that use the Docker engine of the runner.
    container:
      image: ${{ !contains(fromJSON('["containers", "full-nodes", "teams"]'), matrix.part) && 'rust:bookworm' || '' }}
      options: --privileged --init --shm-size 8g
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The upgrades build earlier releases.
          persist-credentials: false
      - uses: ./.github/actions/tools
      - uses: actions/cache/restore@v4
        with:
          path: ~/.cache/raftdeck/releases/*.*.*
          key: releases-${{ hashFiles('tui/tests/released/commits.txt') }}
      - uses: actions/download-artifact@v5
        with:
          name: binaries
          path: target
      - run: tar -xf target/binaries.tar -C target && RAFTDECK_BIN=target/bin .ci/full "$PART"
        env:
          PART: ${{ matrix.part }}
