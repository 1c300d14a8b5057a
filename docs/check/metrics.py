"""Generates the reference of metrics from a cluster that has all of them: with TLS, a peer, groups and jobs."""

import http.client
import re
import ssl
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pages
from programs import WITHIN_S, Programs, free_etcd_ports, wait_for

PAGE = "docs/reference/metrics.md"

# The leader of group 1 has the first, and the leaders of the queues' groups the others.
OF_LEADERS = ("raftdeck_server_voters", "raftdeck_problem_active", "raftdeck_job_attempts_total")


def scrape(certificates: Path, port: int) -> str:
    tls = ssl.create_default_context(cafile=certificates / "ca.crt")
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT  # The default from Python 3.13 on.
    tls.load_cert_chain(certificates / "client.admin.crt", certificates / "client.admin.key")
    with closing(http.client.HTTPSConnection("127.0.0.1", port, timeout=WITHIN_S, context=tls)) as connection:
        connection.request("GET", "/metrics")
        return connection.getresponse().read().decode()


def table(scraped: str) -> str:
    kinds = dict(re.findall(r"^# TYPE (\S+) (.*)", scraped, re.MULTILINE))
    lines = ["", "| metric | type | labels | meaning |", "|---|---|---|---|"]
    for name, meaning in sorted(set(re.findall(r"^# HELP (\S+) (.*)", scraped, re.MULTILINE))):
        samples = re.findall(rf"^{name}(?:_count)?\{{(.*)\}}", scraped, re.MULTILINE)
        labels = sorted({f"`{label}`" for sample in samples for label in re.findall(r'(\w+)="', sample)})
        lines.append(f"| `{name}` | {kinds[name]} | {', '.join(labels)} | {meaning} |")
    return "\n".join([*lines, ""])


def check(programs: Programs) -> Iterator[str]:
    ports = free_etcd_ports(2)
    with programs.home() as home:
        shape = ["--nodes", "2", "--groups", "2", "--replicas", "2"]
        programs.run(home, "raftdeck", "up", *shape, "--tls", "--etcd-port", str(ports[0]))
        programs.run(home, "raftdeck", "submit", "echo", "--wait")
        programs.run(home, "raftdeck", "limit", "full", "--waiting", "1")
        programs.run(home, "raftdeck", "submit", "echo", "--queue", "full", "--delay", "1h")

        def with_leaders() -> str | None:
            scraped = "".join(scrape(home / ".raftdeck/certs", port) for port in ports)
            return scraped if all(f"# HELP {name} " in scraped for name in OF_LEADERS) else None

        yield from pages.generated(PAGE, table(wait_for(" and ".join(OF_LEADERS), with_leaders)))
