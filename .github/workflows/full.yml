name: Slow checks

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

env:
  RAFTDECK_NO_SKIPS: "1"

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: echo "parts=$(.ci/full --list | jq --raw-input --null-input --compact-output '[inputs]')" >>"$GITHUB_OUTPUT"

  # One job for each part, because together they take longer than a job may.
  part:
    needs: list
    runs-on: ubuntu-24.04
    # The parts need Debian and root, except those that use the Docker engine of the runner.
    container:
      image: ${{ matrix.part != 'containers' && matrix.part != 'teams' && 'rust:bookworm' || '' }}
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
      - run: .ci/full "$PART"
        env:
          PART: ${{ matrix.part }}
