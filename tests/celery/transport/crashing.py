"""Tasks that kill their child process, for test_crashes.py."""

from __future__ import annotations

import json
import os
import signal
from pathlib import Path

from .tasks import note, task


def die():
    os.kill(os.getpid(), signal.SIGKILL)


def die_unless_repeated(self, *args):
    # Celery's "redelivered" is also set for a task that was prefetched and handed back unstarted.
    notes = Path(os.environ["CELERY_TEST_EVENTS"]).read_text()
    if notes.count(json.dumps(self.request.args[0])) == 1:
        die()


@task(bind=True, retry_on_worker_lost=True, max_retries=1, default_retry_delay=0)
def export(self, name, crashes):
    note(name)
    if self.request.retries < crashes:
        die()
    return self.request.retries


@task(bind=True, on_success=die_unless_repeated)
def charge(self, name, *, is_cut_short=False, retries=False):
    note(name)
    if is_cut_short:
        die_unless_repeated(self)
    if retries and not self.request.retries:
        self.retry(countdown=0, throw=False)
    return 1


@task(retry_on_worker_lost=True, max_retries=0, acks_late=True)
def stop_all():
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    os.kill(os.getppid(), signal.SIGTERM)
    os.kill(os.getpid(), signal.SIGTERM)
