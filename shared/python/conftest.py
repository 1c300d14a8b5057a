"""Fixtures for the tests of the package. The clusters come from `node/crates/test-support/python`."""

import pytest
from raftdeck import Client

# These run only if they are named, as in .ci/steps.
collect_ignore = [
    "test_celery_extensions.py",
    "test_celery_faults.py",
    "test_celery_full_store.py",
    "test_celery_kills.py",
    "test_celery_silence.py",
    "test_celery_situations.py",
    "test_uwsgi.py",
]


@pytest.fixture(scope="module")
def client(cluster):
    with Client(cluster.addresses()) as shared:
        yield shared
