"""Lists the files of the repository."""

import subprocess
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


@cache
def files() -> list[str]:
    """Returns the paths of all files that git does not ignore, relative to the root."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listed = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
    return sorted({path for path in listed if (ROOT / path).is_file()})


def read(path: str) -> str:
    return (ROOT / path).read_text(errors="replace")


def rust(*folders: str) -> str:
    """Returns the Rust code below these folders, without tests and generated code."""
    paths = [path for path in files() if path.startswith(folders) and path.endswith(".rs")]
    return "\n".join(read(path) for path in paths if "/test" not in path and "/generated/" not in path)
