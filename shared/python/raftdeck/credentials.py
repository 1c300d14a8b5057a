"""Reads certificates, keys and tokens. An error names its file.

`files` has the paths of `ca`, `cert` and `key`, as far as there are any, and `pems` has their contents.
"""

import codecs
import os
import re
import ssl
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import grpc

OWN_DESCRIPTORS = "/proc/self/fd"


class Certificates:
    """The files of a client, read once. The program may delete them afterwards, and they may be pipes."""

    def __init__(self, files: dict[str, str]) -> None:
        self._files = files
        self._pid = os.getpid()
        self._pems = _read_pems(files)
        _context(files, self._pems)  # To grpcio, a wrong file looks like a node that does not answer.

    def pems(self) -> dict[str, str]:
        """A child of `fork()` may start months after its parent, so it takes renewed files if they can be used."""
        if self._pid != os.getpid() and all(map(os.path.isfile, self._files.values())):
            with suppress(OSError, ValueError):
                return Certificates(self._files)._pems
        return self._pems

    def for_grpcio(self) -> grpc.ChannelCredentials:
        pems = {name: pem.encode() for name, pem in self.pems().items()}
        return grpc.ssl_channel_credentials(pems["ca"], pems.get("key"), pems.get("cert"))

    def for_sockets(self) -> ssl.SSLContext:
        return _context(self._files, self.pems())


def token(given: str | None, file: str | Path | None) -> str | None:
    if not (given or file):
        return None
    text = (_read("token_file", file).decode(errors="replace") if file else given or "").lstrip("\ufeff").strip()
    if not re.fullmatch(r"[!-~]+", text):
        raise ValueError(f"expected one word of ASCII in {f'the token_file {file}' if file else 'the token'}")
    return text


@contextmanager
def as_files(pems: dict[str, str]) -> Iterator[dict[str, str]]:
    """Gives each text a path that only this user can read, because `ssl` loads a key only by its path.

    On Linux, the files are in memory.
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
        pems[name] = _read(name, file).decode("ascii", errors="ignore")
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
                context.load_cert_chain(copies["cert"], copies["key"], password="")  # without a prompt
        except ssl.SSLError as error:
            raise ValueError(f"cannot use the cert file {files['cert']} with {files['key']}: {error}") from None
    return context


def _read(name: str, file: str | Path) -> bytes:
    try:
        return Path(file).read_bytes().removeprefix(codecs.BOM_UTF8)
    except OSError as error:
        what = f"cannot read the {name.removesuffix('_file')} file: {error.strerror}"
        raise OSError(error.errno, what, str(file)) from None
