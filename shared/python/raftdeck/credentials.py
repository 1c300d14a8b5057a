"""Reads certificates, keys and tokens. An error names its file.

`files` has the paths of `ca`, `cert` and `key`, as far as there are any.
"""

import codecs
import re
import ssl
from pathlib import Path

import grpc


def token(given: str | None, file: str | Path | None) -> str | None:
    if not (given or file):
        return None
    text = (_read("token_file", file).decode(errors="replace") if file else given or "").lstrip("\ufeff").strip()
    if not re.fullmatch(r"[!-~]+", text):
        raise ValueError(f"expected one word of ASCII in {f'the token_file {file}' if file else 'the token'}")
    return text


def for_grpcio(files: dict[str, str]) -> grpc.ChannelCredentials:
    for_sockets(files)  # To grpcio, a wrong file looks like a node that does not answer.
    pems = [_read(name, files[name]) if name in files else None for name in ("ca", "key", "cert")]
    return grpc.ssl_channel_credentials(*pems)


def for_sockets(files: dict[str, str]) -> ssl.SSLContext:
    for name, file in files.items():
        kind = "PRIVATE KEY" if name == "key" else "CERTIFICATE"
        if f"{kind}-----".encode() not in _read(name, file):
            raise ValueError(f"expected a {kind.lower()} as PEM in the {name} file {file}")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["h2"])
    try:
        context.load_verify_locations(cadata=_read("ca", files["ca"]).decode("ascii", errors="ignore"))
    except ssl.SSLError as error:
        raise ValueError(f"cannot use the ca file {files['ca']}: {error}") from None
    if "cert" in files:
        try:
            context.load_cert_chain(files["cert"], files["key"], password="")  # without a prompt
        except ssl.SSLError as error:
            raise ValueError(f"cannot use the cert file {files['cert']} with {files['key']}: {error}") from None
    return context


def _read(name: str, file: str | Path) -> bytes:
    try:
        return Path(file).read_bytes().removeprefix(codecs.BOM_UTF8)
    except OSError as error:
        what = f"cannot read the {name.removesuffix('_file')} file: {error.strerror}"
        raise OSError(error.errno, what, str(file)) from None
