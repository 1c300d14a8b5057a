"""The plugin that gives tests under pytest their clusters. `.pytest.ini` loads it."""

from collections.abc import Generator, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from local_cluster import Cluster

TAIL_LINES = 30


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Adds the ends of the nodes' logs to the report of a failed test. Pytest keeps its folder."""
    report = yield
    if report.failed:
        clusters = [value for value in getattr(item, "funcargs", {}).values() if isinstance(value, Cluster)]
        for log in sorted({log for cluster in clusters for log in cluster.folder.rglob("*.log")}):
            report.sections.append((str(log), "\n".join(log.read_text(errors="replace").splitlines()[-TAIL_LINES:])))
    return report


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three running nodes that the tests of a file share. An indirect parameter sets the number of groups."""
    groups = getattr(request, "param", 3)
    with Cluster(tmp_path_factory.mktemp("cluster")) as shared:
        yield shared.up("--nodes", "3", "--groups", str(groups))


@pytest.fixture
def own_cluster(tmp_path: Path) -> Iterator[Cluster]:
    """An empty folder for a cluster that one test starts by itself."""
    folder = tmp_path / "cluster"
    folder.mkdir()
    with Cluster(folder) as own:
        yield own


@pytest.fixture
def cleanup() -> Iterator[ExitStack]:
    """Ends the processes and threads of a test, in the reverse order of their starts."""
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def name(request: pytest.FixtureRequest) -> str:
    """The name of the test, for queues and handlers that no other test uses."""
    return str(request.node.originalname)
