"""Whether a node is safe to stop, and what becomes of the calls that meet its stop."""

import os
import shutil
import signal
import socket
from collections.abc import Iterator

import hpack
import pytest
from hyperframe import frame as frames
from local_cluster import TIMEOUT, Cluster, until
from raftdeck import wire

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


def safe_to_stop(cluster: Cluster) -> dict[str, bool]:
    return {node["name"]: node["safe_to_stop"] for node in cluster.json("nodes")["nodes"]}


@pytest.mark.parametrize("groups", ["1", "2"])
def test_a_node_that_is_low_on_disk_is_no_spare(own_cluster: Cluster, groups: str) -> None:
    cluster = own_cluster.up("--nodes", "3", "--groups", groups, "--enable-faults")
    until(lambda: all(safe_to_stop(cluster).values()))
    cluster.run("kill", "--hard", "n3")
    minimum_mb = int(shutil.disk_usage(cluster.folder).free / 1e6 / 0.75)
    cluster.run("up", "--bg", env={**os.environ, "RAFTDECK_DISK_FREE_MIN_MB": str(minimum_mb)})

    until(lambda: "but n3 is low on disk space" in cluster.call("status").stdout)
    until(lambda: safe_to_stop(cluster) == {"n1": False, "n2": False, "n3": True})
    until(lambda: "quorum_at_risk" in [problem["cause"] for problem in cluster.status()["problems"]])
    for command in ["kill", "restart"]:
        preview = cluster.call(command, "n2", "--dry-run")
        assert "because n3 is low on disk space" in preview.stdout + preview.stderr
    if groups == "1":
        assert "would stop submits" in cluster.call("remove", "n2").stderr
    cluster.run("submit", "echo", "still works")


def test_a_cluster_file_that_would_stop_the_next_start_is_a_problem_until_it_is_mended(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "1")
    file = cluster.folder / "cluster.toml"
    text = file.read_text()
    cluster.target = ["--connect", cluster.addresses()]
    try:
        file.write_text(f"concurency = 8\n{text}")
        until(lambda: "concurency" in cluster.run("problems"))
    finally:
        file.write_text(text)
    until(lambda: not cluster.status()["problems"])


def test_a_user_at_its_share_is_one_warning(own_cluster: Cluster) -> None:
    cluster = own_cluster.up("--nodes", "1", "--tls")
    cluster.run("cert", "client", "shop", "--role", "submitter")
    cluster.run("share", "set", "shop", "--jobs", "1")
    submit = ["--cert", cluster.folder / "certs/client.shop.crt", "submit", "echo", "--delay", "1h"]
    cluster.run(*submit)

    def problems() -> list[tuple[str, str]]:
        assert "its share is 1" in cluster.call(*submit).stderr
        return [(problem["cause"], problem["severity"]) for problem in cluster.status()["problems"]]

    assert until(problems) == [("near_limit", "warning")]


@pytest.mark.parametrize(("script", "code"), [("exit 0", 0), ("exit 3", 3), ("kill -9 $$", 137)])
def test_a_lock_passes_on_the_exit_code(cluster: Cluster, name: str, script: str, code: int) -> None:
    assert cluster.call("lock", name, "--", "sh", "-c", script).returncode == code


def read_frames(connection: socket.socket) -> Iterator[frames.Frame]:
    with connection.makefile("rb") as reader:
        while len(header := reader.read(9)) == 9:
            frame, length = frames.Frame.parse_frame_header(memoryview(header))
            frame.parse_body(memoryview(reader.read(length)))
            yield frame


def submit_frames(encoder: hpack.Encoder, stream: int) -> bytes:
    headers = {":method": "POST", ":scheme": "http", ":authority": "localhost", ":path": "/raftdeck.v1.Jobs/Submit"}
    block = encoder.encode({**headers, "content-type": "application/grpc"})
    message = wire.SubmitRequest(job=wire.NewJob(handler="idle", queue=f"stream{stream}")).SerializeToString()
    body = b"\0" + len(message).to_bytes(4) + message
    opening = frames.HeadersFrame(stream, block, flags=["END_HEADERS"])
    return opening.serialize() + frames.DataFrame(stream, body, flags=["END_STREAM"]).serialize()


def test_a_planned_stop_answers_each_call_that_its_goaway_does_not_refuse(own_cluster: Cluster) -> None:
    """A client may have calls on their way when it learns of the stop. grpcio reports the refused ones as UNKNOWN."""
    cluster = own_cluster.up("--nodes", "1")
    node = cluster.status()["nodes"][0]
    host, port = node["api"].split(":")
    encoder, decoder = hpack.Encoder(), hpack.Decoder()
    codes, last_stream = {}, None
    with socket.create_connection((host, int(port)), TIMEOUT) as connection:
        connection.sendall(PREFACE + frames.SettingsFrame().serialize() + submit_frames(encoder, 1))
        for frame in read_frames(connection):
            if isinstance(frame, frames.HeadersFrame):
                headers = dict(decoder.decode(frame.data))
                if "grpc-status" in headers:
                    codes[frame.stream_id] = headers["grpc-status"]
                    if frame.stream_id == 1:
                        os.kill(node["pid"], signal.SIGTERM)
            elif isinstance(frame, frames.GoAwayFrame):
                last_stream = frame.last_stream_id
            elif isinstance(frame, frames.PingFrame):
                # The answer to the ping after the first GOAWAY decides which call is the last.
                pong = frames.PingFrame(0, frame.opaque_data, flags=["ACK"]).serialize()
                is_stopping = last_stream is not None
                connection.sendall(
                    submit_frames(encoder, 3) + pong + submit_frames(encoder, 5) if is_stopping else pong
                )

    assert last_stream is not None
    assert sorted(codes) == [stream for stream in [1, 3, 5] if stream <= last_stream]
    assert 3 in codes
    until(lambda: not any(node["up"] for node in cluster.status().get("nodes", [])))
    until(lambda: cluster.call("up", "--bg").returncode == 0)
    queues = {job["queue"] for job in cluster.json("jobs")["jobs"]}
    assert queues == {f"stream{stream}" for stream, code in codes.items() if code == "0"}
