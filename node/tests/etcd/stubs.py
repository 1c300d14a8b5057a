"""The messages and calls of etcd's API, made from `proto/etcd` in a temporary folder."""

import os
import sys
import tempfile
from pathlib import Path

os.environ["GRPC_VERBOSITY"] = "NONE"  # Broken connections are expected.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"

import grpc
from grpc_tools import protoc

PROTO = Path(__file__).resolve().parents[3] / "proto"

with tempfile.TemporaryDirectory(prefix="raftdeck-stubs-") as _folder:
    _outputs = [f"--python_out={_folder}", f"--grpc_python_out={_folder}"]
    if protoc.main(["protoc", f"-I{PROTO}", *_outputs, "etcd/rpc.proto", "etcd/auth.proto"]):
        sys.exit(f"cannot make stubs from {PROTO}")
    Path(_folder, "etcd/__init__.py").touch()  # Otherwise an installed package of this name would win.
    sys.path.insert(0, _folder)
    from etcd import auth_pb2 as auth
    from etcd import rpc_pb2 as pb
    from etcd import rpc_pb2_grpc as services

    sys.path.remove(_folder)

__all__ = ["METHODS", "auth", "connect", "grpc", "path", "pb", "services"]

METHODS = {
    method.name: method
    for module in (pb, auth)
    for service in module.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}


def path(method: str) -> str:
    return f"/{METHODS[method].containing_service.full_name}/{method}"


def connect(address: str, certificates: Path | None = None) -> grpc.Channel:
    """A connection of its own, for replies of any size. With a folder of certificates, as the client admin."""
    settings = {"enable_retries": 0, "enable_http_proxy": 0, "use_local_subchannel_pool": 1}
    options = [(f"grpc.{name}", value) for name, value in {**settings, "max_receive_message_length": -1}.items()]
    if not certificates:
        return grpc.insecure_channel(address, options)
    files = [(certificates / name).read_bytes() for name in ("ca.crt", "client.admin.key", "client.admin.crt")]
    return grpc.secure_channel(address, grpc.ssl_channel_credentials(*files), options)
