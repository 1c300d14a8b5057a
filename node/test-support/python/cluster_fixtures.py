"""The plugin that gives tests under pytest their clusters. `.pytest.ini` loads it."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from local_cluster import Cluster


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
