name: Packages

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  RAFTDECK_NO_SKIPS: "1"

jobs:
  build:
    runs-on: ubuntu-24.04
    # Programs that are linked on Debian 12 also run on Ubuntu 22.04 and RHEL 9. config/package/test checks that.
    container:
      image: rust:bookworm
      options: --init
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compare the tag with the versions
        run: |
          for file in Cargo.toml shared/python/pyproject.toml; do
            grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" "$file" || { echo "$file does not have the version of $GITHUB_REF_NAME"; exit 1; }
          done
      - uses: ./.github/actions/tools
      - run: .ci/run packages
      - uses: actions/upload-artifact@v5
        with:
          name: raftdeck-${{ github.ref_name }}
          path: target/packages
          if-no-files-found: error

  install:
    needs: build
    runs-on: ubuntu-24.04
    strategy:
      matrix:
        system: ["debian:12", "ubuntu:22.04"]
    container: ${{ matrix.system }}
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: raftdeck-${{ github.ref_name }}
      - run: apt-get update -qq && apt-get install -y ./raftdeck_*.deb && raftdeck demo --seconds 5 --json

  publish:
    needs: install
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: raftdeck-${{ github.ref_name }}
          path: packages
      # The release already exists if its author made the tag on GitHub's page for releases.
      - name: Attach the packages to the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          if gh release view "$GITHUB_REF_NAME" >/dev/null 2>&1; then
            gh release upload "$GITHUB_REF_NAME" packages/* --clobber
          else
            gh release create "$GITHUB_REF_NAME" packages/* --verify-tag --title "Raftdeck ${GITHUB_REF_NAME#v}" --notes "See CHANGELOG.md."
          fi
