"""A real worker honors returned outcomes in each pool, and reports slips when it starts."""

from __future__ import annotations

import subprocess

import pytest

from tests.fixtures.workers import PATIENCE

pytestmark = pytest.mark.exhaustive

JOBS = """
from datetime import timedelta
from django.db import transaction
from django_pgjobs import Cancel, Retry, Snooze, job

def choose(index):
    return [Retry(timedelta(hours=1)), Snooze("1h"), Cancel][index]

@job
def thread(index): return choose(index)

@job(pool="processes")
def process(index): return choose(index)

@job
async def loop(index): return choose(index)
"""

WRAPPED = """
@transaction.atomic
@job
def bill(): ...
"""

ENQUEUE = """
from django.core.management import call_command
from slips import *
call_command("migrate")
[one.enqueue(index) for one in (thread, process, loop) for index in range(3)]
"""


def test_slips_in_a_worker(site, tmp_path):
    (tmp_path / "slips.py").write_text(JOBS)
    site.path.append(tmp_path)
    site.settings = "PGJOBS.update(JOB_MODULES=['slips'], PROCESS_CONCURRENCY=1)\n"
    site.run(ENQUEUE)

    def work():
        command = "-m", "django", "pgjobs_worker", "--until-empty"
        with site.start(*command, stderr=subprocess.PIPE) as worker:
            try:
                return worker.communicate(timeout=4 * PATIENCE)[1], worker.returncode
            finally:
                worker.kill()

    assert work()[1] == 0
    waiting = site.values("SELECT status::text FROM jobs_active ORDER BY id")
    assert waiting == ["failed", "retryable"] * 3
    assert site.values("SELECT status::text FROM jobs_completed") == ["cancelled"] * 3

    (tmp_path / "slips.py").write_text(JOBS + WRAPPED)
    site.settings += "PGJOBS_CONCURRENCY = 2"
    log, code = work()
    assert (code, log.count("pgjobs.E013"), log.count("pgjobs.E014")) == (1, 1, 1)
