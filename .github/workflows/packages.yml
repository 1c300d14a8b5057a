name: Packages

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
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
      - run: .ci/full packages
      - uses: actions/upload-artifact@v5
        with:
          name: raftdeck-${{ github.ref_name }}
          path: target/packages
          if-no-files-found: error
