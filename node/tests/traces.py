#!/usr/bin/env python3
"""Checks that a node with the feature `otel` continues the trace of its caller. Usage: traces.py RAFTDECK_NODE"""

import queue
import socket
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

TRACE, PARENT, CALL = "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331", "raftdeck.v1.Admin/Status"

exports: queue.Queue[bytes] = queue.Queue()
export = grpc.unary_unary_rpc_method_handler(lambda request, _: exports.put(request) or b"")
service = grpc.method_handlers_generic_handler("opentelemetry.proto.collector.trace.v1.TraceService", {"Export": export})
collector = grpc.server(ThreadPoolExecutor(1), [service])
endpoint = f"http://127.0.0.1:{collector.add_insecure_port('127.0.0.1:0')}"
collector.start()

with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as other:
    api, peer = (f"127.0.0.1:{free.getsockname()[1]}" for free in (one, other))
with tempfile.TemporaryDirectory() as folder:
    file = Path(folder, "cluster.toml")
    file.write_text(f"cluster_id = 'traces'\n[[nodes]]\nid = 1\napi = '{api}'\npeer = '{peer}'\n")
    command = [sys.argv[1], "--cluster", file, "--node", "n1", "--data", Path(folder, "n1")]
    environment = {
        "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": endpoint,
        "OTEL_SERVICE_NAME": "own-name",
        "OTEL_BSP_SCHEDULE_DELAY": "50",
        "OTEL_TRACES_SAMPLER": "parentbased_always_off",
    }
    with subprocess.Popen(command, env=environment) as node:
        try:
            status = grpc.insecure_channel(api).unary_unary(f"/{CALL}")
            status(b"", metadata=[("traceparent", f"00-{TRACE}-{PARENT}-01")], wait_for_ready=True, timeout=30)
            spans = exports.get(timeout=30)
            get = grpc.insecure_channel(api).unary_unary("/raftdeck.v1.Jobs/Get")
            refusal = get.future(b"\x08\x07", metadata=[("traceparent", f"00-{TRACE}-{PARENT}-01")], timeout=30)
            assert refusal.code() in (grpc.StatusCode.NOT_FOUND, grpc.StatusCode.FAILED_PRECONDITION), refusal
            refused = exports.get(timeout=30)
        finally:
            node.kill()
for part in (bytes.fromhex(TRACE), bytes.fromhex(PARENT), CALL.encode(), b"rpc.system", b"own-name"):
    assert part in spans, f"{part!r} is not in {spans!r}"
STATUS_CODE_ERROR = b"\x18\x02\x85"  # The last field of the status of a span, and the flags that follow.
assert b"Jobs/Get" in refused and STATUS_CODE_ERROR not in refused, f"a refusal is marked as an error: {refused!r}"
print("the collector got the span")
