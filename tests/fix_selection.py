"""Choose the tests of ``make test``. ``make thorough`` and ``make exhaustive`` run the others.

``make test`` runs every case of the tests that guard against a lost, repeated or wrong job, and
the main tests of each other feature.
"""

from __future__ import annotations

from pathlib import Path

import pytest

TESTS = Path(__file__).parent

#: The code that declares, stores, runs, repairs and changes jobs.
CORE = (
    "test_*.py",
    "adapters",
    "administration",
    "backend",
    "checks",
    "conf",
    "definitions",
    "mail",
    "maintenance",
    "parsing",
    "producer",
    "protocol/test_locked_rows.py",
    "releases/test_frozen_migrations.py",
    "schema",
    "security",
    "steps",
    "store",
    "worker",
)

FEATURES = (
    "acceptance/test_pool_process.py",
    "acceptance/test_until_empty_process.py",
    "acceptance/test_worker_process.py",
    "admin/confirmations/test_direct_actions.py",
    "admin/test_tenants.py",
    "alerts",
    "celery/transport/test_erasing.py",
    "celery/transport/test_purging.py",
    "celery/transport/test_running.py",
    "celery/transport/test_sending.py",
    "management/commands/test_enqueue.py",
    "observability/status/test_health.py",
    "observability/test_http_errors.py",
    "outbox/test_publishing.py",
    "output/test_discarding.py",
    "output/test_event_stream.py",
    "output/test_writing.py",
    "shards/test_bulk_lookup.py",
    "shards/test_job_columns.py",
    "shards/test_moves.py",
    "shards/test_replaced_workflows.py",
    "shards/test_routing.py",
    "shards/test_steps.py",
    "shards/test_turns.py",
    "testing/test_assertions.py",
    "testing/test_chunks.py",
    "testing/test_logs.py",
)

QUICK = {path for pattern in (*CORE, *FEATURES) for path in TESTS.glob(pattern)}

#: A test with one of these is left out, unless it is marked as essential.
COSTLY = {"slow", "process"}


def is_listed(path: Path) -> bool:
    return not QUICK.isdisjoint((path, *path.parents))


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Don't import the other tests for ``make test``, which doesn't install what they need."""
    if config.option.markexpr != "quick" or is_listed(collection_path):
        return None
    return not any(path.is_relative_to(collection_path) for path in QUICK) or None


# Before pytest evaluates -m.
@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """Mark the cheap tests as ``light``, and those of ``make test`` as ``quick``."""
    listed = set(filter(is_listed, {item.path for item in items}))
    for item in items:
        marks = {mark.name for mark in item.iter_markers()}
        if "exhaustive" in marks:
            item.add_marker("thorough")
            continue
        if "thorough" in marks or (marks & COSTLY and "essential" not in marks):
            continue
        item.add_marker("light")
        if item.path in listed:
            item.add_marker("quick")
