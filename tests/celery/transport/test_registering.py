"""The jobs that are registered for an app's tasks."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
from celery import Celery

from django_pgjobs.celery.running.lifecycle import CeleryExtension, install
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.operations.privacy.erased_tasks import SETTLE
from django_pgjobs.worker.options import connections_needed
from tests.fixtures.workers import PATIENCE
from tests.worker.registries import options


@pytest.mark.parametrize("contested", [SETTLE, "shop.add"])
def test_a_thread_may_register_a_task_that_another_has_just_found_missing(app, contested):
    class Overtaken(Registry):
        is_waiting = True

        def add(self, definition):
            if definition.name == contested and self.is_waiting:
                self.is_waiting = False
                with ThreadPoolExecutor(1) as other:
                    other.submit(install, app, self).result(PATIENCE)
            super().add(definition)

    registry = Overtaken()

    install(app, registry)

    assert not registry.is_waiting
    assert set(registry.names) == {SETTLE, *app.tasks}


def test_the_connection_that_each_child_keeps_is_counted(app):
    registry = Registry()
    install(app, registry)

    assert connections_needed(options(), registry, maintains=False) == 4 + 7 + 2 * 3


@pytest.mark.parametrize(
    ("pool", "wanted", "is_default", "expected"),
    [
        ("threads", 1, True, 1),
        ("threads", 50, True, 50),
        ("threads", 1, False, 7),
        ("prefork", 1, True, 7),
        ("gevent", 1, True, 1),
        ("gevent", 1000, True, 7),
    ],
)
def test_threads_follow_worker_concurrency(pool, wanted, is_default, expected):
    app = Celery(set_as_current=False, fixups=[])
    app.conf.update(worker_pool=pool, worker_concurrency=wanted)
    given = replace(options(), is_concurrency_default=is_default)

    assert CeleryExtension(app).adapt(given).concurrency == expected
