"""No test can take the ports of another test's cluster."""

import socket

import pytest
import reserved_ports
from reserved_ports import BLOCKS, HOST


def first_ports_of_two_rounds():
    """Reserves and releases one block after another."""
    for _ in range(2 * BLOCKS):
        ports = reserved_ports.reserve()
        yield ports.api
        ports.release()


def test_a_cluster_that_is_down_keeps_its_ports(own_cluster):
    own_cluster.up("--nodes", "1").run("down")
    port = int(own_cluster.addresses().rpartition(":")[2])
    # `up` searches from 17,000 on, and the kernel assigns still higher ports.
    assert port < 17_000
    assert port not in first_ports_of_two_rounds()


@pytest.mark.parametrize("kind", ["api", "peer", "etcd", "metrics", "http"])
def test_a_block_is_skipped_while_a_port_is_in_use(kind):
    ports = reserved_ports.reserve()
    with socket.create_server((HOST, getattr(ports, kind))):
        ports.release()
        assert ports.api not in first_ports_of_two_rounds()
