name: Tools
description: Installs the oldest supported Rust and Python, and the programs that the scripts in .ci install only as root
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        python-version: "3.11"
    - shell: bash
      run: |
        version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
        rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
        rustup default "$version"
        sudo apt-get update -qq
        sudo apt-get install -y -qq --no-install-recommends tmux etcd-client jq shellcheck
