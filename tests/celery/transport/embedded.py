"""What a project's tests do with Celery's ``start_worker()``, which changes global state."""

from __future__ import annotations

import threading

import django
from celery.contrib.testing.worker import start_worker
from django.test.utils import setup_test_environment

from .tasks import add, app


def double(number):
    return 2 * number


if __name__ == "__main__":
    django.setup()
    setup_test_environment()
    for name in ("first", "second"):
        with start_worker(app, perform_ping_check=False, shutdown_timeout=60) as worker:
            assert add.delay(1, 2).get(30) == 3
            added = app.task(name=name)(double)
            worker.reload()
            assert added.delay(2).get(30) == 4
        assert "pgjobs-worker" not in {thread.name for thread in threading.enumerate()}
