"""Builds the tests, and fails if a command of the README would compile a crate again that is already compiled.

The usual cause is a feature that only one side turns on. Turn it on in node/crates/test-support/Cargo.toml if only
the tests have it, in node/Cargo.toml if only the console has it, and in tui/Cargo.toml if only the node has it.
"""

import json
import subprocess
import sys
from pathlib import Path


def libraries(*command: str) -> dict[str, set[str]]:
    """Runs cargo, and returns the builds of the library of each package, by the names of their files."""
    options = ["--workspace", "--locked", "--quiet", "--message-format=json-render-diagnostics"]
    output = subprocess.run(["cargo", *command, *options], stdout=subprocess.PIPE, check=True).stdout
    files: dict[str, set[str]] = {}
    for message in map(json.loads, output.splitlines()):
        is_artifact = message["reason"] == "compiler-artifact" and not message["profile"]["test"]
        if is_artifact and message["target"]["kind"] in (["lib"], ["proc-macro"]):
            # Cargo reports some files under a second name, outside of `deps`.
            builds = {Path(file).stem for file in message["filenames"] if "/deps/" in file}
            files.setdefault(message["package_id"], set()).update(builds)
    return files


def features(package: str) -> set[str]:
    """Returns the crates with their features, as `cargo install` builds them for one package."""
    options = ["--locked", "--edges=normal,build", "--prefix=none", "--format={p} {f}", "--no-dedupe"]
    return set(subprocess.check_output(["cargo", "tree", "--package", package, *options], text=True).splitlines())


def main() -> None:
    node, console = features("raftdeck-node"), features("raftdeck")
    shared = {tuple(crate.split()[:2]) for crate in console}
    if differing := [crate for crate in node - console if tuple(crate.split()[:2]) in shared]:
        sys.exit("\n".join(["`cargo install` compiles these again for the node:", *sorted(differing)]))
    programs, tests = libraries("build"), libraries("test", "--no-run")
    if not all(programs.values()):
        sys.exit("cargo names no file in `deps` for some crates, so their builds cannot be compared")
    if again := [package for package, files in programs.items() if tests.get(package, set()) - files]:
        sys.exit("\n".join(["the tests compile these again:", *again]))
    print(f"the tests share all {len(programs)} crates of the programs")


if __name__ == "__main__":
    main()
