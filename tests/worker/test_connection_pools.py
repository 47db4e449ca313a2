"""Default numbers of threads fit Django's connection pool, and chosen ones stay as they are."""

from __future__ import annotations

from dataclasses import replace

import pytest
from django.db import connections

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.pools import THREADS
from django_pgjobs.worker.worker import Worker
from tests.worker.registries import declaring, options

pytestmark = pytest.mark.quick

DEFAULT = {"concurrency": 10, "is_concurrency_default": True}
EMBEDDED = {"concurrency": 2, "is_embedded_default": True}
CHOSEN = {"concurrency": 3}
SMALL_MACHINE = DEFAULT | {"memory_bytes": 512 * 2**20}


def threads_of(monkeypatch, pool, choices, *, is_async):
    """Return a worker's threads for handlers, its spare ones, and those for async handlers."""
    monkeypatch.setitem(connections.settings["default"], "OPTIONS", {"pool": pool})
    registry = declaring(is_async=is_async)
    worker = Worker(replace(options(), settings=get_settings(), **choices), registry)
    spare = worker._options.count_spare_threads(registry)
    return worker._capacity.loads[THREADS].size, spare, worker._settings.async_threads


@pytest.mark.parametrize(
    ("pool", "choices", "is_async", "threads"),
    [
        (False, DEFAULT, True, (10, 3, 4)),
        ({"max_size": 17}, DEFAULT, True, (10, 3, 4)),
        ({"max_size": 14}, DEFAULT, True, (10, 0, 4)),
        ({"max_size": 10}, DEFAULT, True, (6, 0, 4)),
        ({"max_size": 10}, DEFAULT, False, (10, 0, 4)),
        (True, DEFAULT, False, (4, 0, 4)),
        (True, DEFAULT, True, (2, 0, 2)),
        ({"min_size": 1}, DEFAULT, True, (1, 0, 1)),
        ({"max_size": 6}, SMALL_MACHINE, True, (3, 0, 3)),
        (True, EMBEDDED, False, (2, 1, 4)),
        (True, EMBEDDED, True, (2, 0, 1)),
        ({"min_size": 2}, EMBEDDED, False, (1, 0, 4)),
        ({"min_size": 2}, CHOSEN, False, (3, 0, 4)),
        (True, CHOSEN, True, (3, 0, 1)),
    ],
)
def test_default_threads_fit_the_pool(monkeypatch, pool, choices, is_async, threads):
    assert threads_of(monkeypatch, pool, choices, is_async=is_async) == threads


def test_chosen_async_threads_stay(monkeypatch, settings):
    settings.PGJOBS = {"ASYNC_THREADS": 3}

    assert threads_of(monkeypatch, True, DEFAULT, is_async=True) == (1, 0, 3)
