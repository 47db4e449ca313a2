"""Jobs that block what the worker itself needs."""

from __future__ import annotations

import logging
import threading

from django_pgjobs import job
from django_pgjobs.handler.timeouts import uninterruptible
from django_pgjobs.worker.run.connections.reuse import _idle
from django_pgjobs.worker.run.stopping.deadlines import Alarm


@job(timeout=1, max_attempts=1)
@uninterruptible
def block_logging():
    for handler in logging.getLogger().handlers:
        handler.acquire()
    threading.Event().wait()


@job
def block_timer():
    _idle.watch.add(0, Alarm(threading.Event().wait))
