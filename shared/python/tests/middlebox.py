"""What may stand between a client and the nodes: a TCP load balancer, or a proxy of HTTP/2."""

import select
import socket
import socketserver
import threading
from contextlib import suppress

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from hyperframe.frame import GoAwayFrame, HeadersFrame
from raftdeck import sockets

FRAME_HEAD_BYTES = 9


class Middlebox(socketserver.ThreadingTCPServer):
    """Gives each connection to the next of some nodes, which have no TLS."""

    daemon_threads = True

    def __init__(self, nodes):
        super().__init__(("127.0.0.1", 0), None)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.nodes = nodes
        self.connections = []
        self.statuses = iter(())  # It answers the next connections itself, each with one of these.
        self.goes_away = False  # before the first reply on each connection
        self.passes = threading.Event()
        self.passes.set()
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.close_connections()
        self.passes.set()
        self.server_close()

    def close_connections(self):
        for connection in self.connections:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def finish_request(self, near, _address):
        node = self.nodes[len(self.connections) % len(self.nodes)]
        self.connections.append(near)
        with suppress(OSError):
            if status := next(self.statuses, None):
                return self._answer(near, status)
            with socket.create_connection(sockets.host_and_port(node)) as far:
                self._relay(near, far)

    def _relay(self, near, far):
        must_go_away = self.goes_away
        for end in near, far:
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while (ready := select.select([near, far], [], [])[0]) and self.passes.wait():
            if near in ready:
                if not (data := near.recv(1 << 16)):
                    return
                far.sendall(data)
            if far in ready:
                if not (head := far.recv(FRAME_HEAD_BYTES, socket.MSG_WAITALL)):
                    return
                if must_go_away and head[3] == HeadersFrame.type:
                    near.sendall(GoAwayFrame(last_stream_id=2**31 - 1).serialize())
                    must_go_away = False
                near.sendall(head + far.recv(int.from_bytes(head[:3], "big"), socket.MSG_WAITALL))

    def _answer(self, near, status):
        h2 = H2Connection(H2Configuration(client_side=False))
        h2.initiate_connection()
        while data := near.recv(1 << 16):
            for event in h2.receive_data(data):
                if isinstance(event, events.RequestReceived):
                    h2.send_headers(event.stream_id, [(":status", str(status)), ("content-type", "text/html")])
                    h2.send_data(event.stream_id, b"<html>an error page</html>", end_stream=True)
            near.sendall(h2.data_to_send())
