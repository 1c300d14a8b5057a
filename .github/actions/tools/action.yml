name: Tools
description: Installs the oldest supported Rust, micromamba, and the programs that the scripts in .ci expect of a machine
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }
        as_root apt-get update -qq
        as_root apt-get install -y -qq --no-install-recommends tmux etcd-client jq shellcheck python3-venv systemd iproute2 iptables nodejs
        git config --global --add safe.directory "$PWD"
        version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
        rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
        rustup default "$version"
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
