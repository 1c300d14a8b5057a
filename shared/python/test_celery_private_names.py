"""Tests that a worker looks for every private name of Celery, kombu and billiard that the package uses."""

import ast
import re
from importlib import import_module
from pathlib import Path

import celery
import pytest
import raftdeck_kombu
from celery.worker.request import Request
from celery_workers import Application
from kombu.asynchronous.semaphore import LaxBoundedSemaphore
from local_cluster import until
from raftdeck.celery import private_names
from raftdeck.celery.requests import JobRequest

PRIVATE = re.compile(r"_[A-Za-z]\w*")


def mentioned(tree):
    """Yields attributes, methods, imports, and the strings that `getattr` may get."""
    for node in ast.walk(tree):
        match node:
            case ast.Attribute(attr=name) | ast.FunctionDef(name=name) | ast.alias(name=name):
                yield from name.split(".")
            case ast.Constant(value=str(name)) | ast.ImportFrom(module=str(name)):
                yield from name.split(".")


def defined(tree):
    for node in ast.walk(tree):
        match node:
            case ast.FunctionDef(name=name) | ast.Name(id=name, ctx=ast.Store()):
                yield name
            case ast.Attribute(value=ast.Name(id="self"), attr=name, ctx=ast.Store()):
                yield name


def foreign_names(module):
    """Returns the private names that a module does not define, or that it overrides."""
    tree = ast.parse(Path(module.__file__).read_text())
    names = set(mentioned(tree)) - set(defined(tree))
    for node in tree.body:
        if isinstance(node, ast.ClassDef):
            own = getattr(module, node.name)
            bases = [Request] if own is JobRequest else own.__bases__
            for base in bases:
                if base.__module__.startswith(("celery", "kombu", "billiard")):
                    names |= {name for name in set(defined(node)) if name[0] == "_" and private_names.has(base, name)}
    return {name for name in names if PRIVATE.fullmatch(name) and not name.startswith("_raftdeck")}


@pytest.mark.skipif(celery.VERSION[:2] < (5, 7), reason="an override is found by the method that it overrides")
def test_the_list_has_exactly_the_private_names_in_use():
    files = Path(private_names.__file__).parent.glob("[a-z]*.py")
    modules = {raftdeck_kombu, *(import_module(f"raftdeck.celery.{file.stem}") for file in files)} - {private_names}
    used = set().union(*map(foreign_names, modules)) - {"_timeout"}  # `Store` inherits it from `raftdeck.keys`.
    listed = {name for use in private_names.USES for name in (*use.names, *use.owner.split("."))}
    assert used == set(filter(PRIVATE.fullmatch, listed))


def test_the_installed_celery_has_them_all(caplog):
    private_names.report_missing()
    assert not caplog.messages


@pytest.mark.parametrize(
    ("removed", "name"),
    [
        ((Request, "_announce_revoked"), "_announce_revoked"),
        ((LaxBoundedSemaphore, "__init__"), "_waiting"),
        (("billiard.pool.ApplyResult",), "_write_to"),
    ],
)
def test_a_missing_method_attribute_or_class_is_named(monkeypatch, caplog, removed, name):
    monkeypatch.delattr(*removed)
    private_names.report_missing()
    (message,) = caplog.messages
    assert f" lacks {name} in " in message


@pytest.mark.parametrize("other", [{"CELERY_BROKER_URL": "memory://"}, {"CELERY_RESULT_BACKEND": "disabled"}])
def test_a_worker_says_at_its_start_what_is_missing(raftdeck_node, tmp_path, other):
    log = tmp_path / "log"
    with Application(raftdeck_node.url, request_lacks="_announce_revoked") as own:
        own.environment = {"CELERY_RESULT_BACKEND": raftdeck_node.url, **other}
        own.start("--logfile", log)
        until(lambda: log.exists() and "lacks _announce_revoked in celery.worker.request:Request" in log.read_text())
