"""Reads certificates, keys and tokens. Errors name the file.

Throughout, `files` maps `ca`, `cert` and `key` to their paths, where given, and `pems` maps them to their contents.
"""

import json
import os
import re
import ssl
import stat
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

OWN_DESCRIPTORS = "/proc/self/fd"


class Certificates:
    """A client's TLS files. They are read when the client is created, so they may be pipes or be deleted afterwards."""

    def __init__(self, files: dict[str, str]) -> None:
        self._files = files
        self._pid = os.getpid()
        self._pems = _read_pems(files)
        _context(files, self._pems)  # Fail now. Later, a bad file would look like an unresponsive node.

    def pems(self) -> dict[str, str]:
        """Returns the contents. A child of `fork()` may start months later, so it rereads the files if it can."""
        if self._pid != os.getpid() and all(map(os.path.isfile, self._files.values())):
            with suppress(OSError, ValueError):
                return Certificates(self._files)._pems
        return self._pems

    def context(self) -> ssl.SSLContext:
        return _context(self._files, self.pems())


class Token:
    """An optional access token. A token file is reread whenever it changes.

    A running worker whose token has expired waits for a new token to appear in the file.
    """

    def __init__(self, given: str | None, file: str | Path | None) -> None:
        self.file = os.path.abspath(file) if file else None
        self._version = self._version_of_file()
        self.text = _token(given, file) if given or file else None

    def headers(self) -> list[tuple[str, str]]:
        return [("authorization", f"Bearer {text}")] if (text := self.current()) else []

    def current(self) -> str | None:
        if (version := self._version_of_file()) and version != self._version:
            # Keep the previous token while the file is missing or half written.
            with suppress(OSError, ValueError):
                self.text = _token(None, self.file)
                self._version = version
        return self.text

    def _version_of_file(self) -> tuple[int, ...] | None:
        """Returns a value that changes with the file, or `None` for a pipe, which can only be read once."""
        if self.file:
            with suppress(OSError):
                status = os.stat(self.file)
                if stat.S_ISREG(status.st_mode):
                    return status.st_ino, status.st_ctime_ns, status.st_size
        return None


def _token(given: str | None, file: str | Path | None) -> str:
    text = (_read("token_file", file) if file else given or "").strip()
    if not re.fullmatch(r"[!-~]+", text):
        raise ValueError(f"expected one word of ASCII in {f'the token_file {file}' if file else 'the token'}")
    return text


@contextmanager
def as_files(pems: dict[str, str]) -> Iterator[dict[str, str]]:
    """Writes each text to a file that only this user can read, because `ssl` can only load keys from a path.

    On Linux, the files exist only in memory.
    """
    with ExitStack() as stack:
        files = {}
        for name, pem in pems.items():
            if hasattr(os, "memfd_create") and os.path.isdir(OWN_DESCRIPTORS):
                descriptor = os.memfd_create(name)
                stack.callback(os.close, descriptor)
                files[name] = f"{OWN_DESCRIPTORS}/{descriptor}"
            else:
                files[name] = os.path.join(stack.enter_context(tempfile.TemporaryDirectory()), name)
            Path(files[name]).write_bytes(pem.encode())
        yield files


def _read_pems(files: dict[str, str]) -> dict[str, str]:
    pems = {}
    for name, file in files.items():
        # `ssl` takes only ASCII, and the text around the blocks may have other characters.
        pems[name] = _read(name, file).encode("ascii", errors="ignore").decode()
        kind = "PRIVATE KEY" if name == "key" else "CERTIFICATE"
        if f"{kind}-----" not in pems[name]:
            raise ValueError(f"expected a {kind.lower()} as PEM in the {name} file {file}")
    return pems


def _context(files: dict[str, str], pems: dict[str, str]) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["h2"])
    try:
        context.load_verify_locations(cadata=pems["ca"])
    except ssl.SSLError as error:
        raise ValueError(f"cannot use the ca file {files['ca']}: {error}") from None
    if "cert" in pems:
        try:
            with as_files(pems) as copies:
                context.load_cert_chain(copies["cert"], copies["key"], password="")  # never prompt
        except ssl.SSLError as error:
            raise ValueError(f"cannot use the cert file {files['cert']} with {files['key']}: {error}") from None
    return context


def _read(name: str, file: str | Path) -> str:
    """Reads a text file, which may have a byte order mark or be UTF-16, as PowerShell saves it."""
    try:
        content = Path(file).read_bytes()
    except OSError as error:
        what = f"cannot read the {name.removesuffix('_file')} file: {error.strerror}"
        raise OSError(error.errno, what, str(file)) from None
    return content.decode(json.detect_encoding(content), errors="replace")
