"""The results, output and cursors that each pool encrypts can be read after a rollback."""

from __future__ import annotations

import pytest

from django_pgjobs.definitions.privacy.encryption import new_key

pytestmark = pytest.mark.exhaustive

JOBS = """
import logging
from django_pgjobs import get_job, job

def tell(context, secret):
    context.write(secret)
    logging.getLogger("shop").warning(secret)
    return secret

async def atell(context, secret):
    return tell(context, secret)

private = {"encrypt": True, "keep_logs": "all"}
TELLERS = [
    job(name="atomic", atomic=True, **private)(tell),
    job(name="child", pool="processes", **private)(tell),
    job(name="async", **private)(atell),
]

@job(encrypt=True)
def resume(context):
    context.save_cursor(context.cursor or context.claims)
    context.receive("go")
    return context.cursor
"""

IMPORTS = """
from django.core.management import call_command
from django_pgjobs.models import CompletedJob
from django_pgjobs.testing import run_jobs
from sealed_jobs import *
"""

WRITE = """
call_command("migrate", "django_pgjobs")
jobs = [one.enqueue("a secret") for one in TELLERS]
call_command("pgjobs_worker", "--until-empty")
assert all(one.result == one.read_output().text == "a secret" for one in jobs)
assert all("$encrypted" in row.log for row in CompletedJob.objects.all())
assert resume.enqueue().id == 4
run_jobs()
"""

READ = """
for handle in map(get_job, [1, 2, 3]):
    assert handle.result == handle.read_output().text == "a secret"
get_job(4).send("go")
run_jobs()
assert get_job(4).result == 1
"""


def test_the_previous_release_reads_what_todays_workers_encrypt(site, previous, tmp_path):
    (tmp_path / "sealed_jobs.py").write_text(JOBS)
    site.path.append(tmp_path)
    site.settings = f"PGJOBS.update(JOB_MODULES=['sealed_jobs'], ENCRYPTION_KEYS=[{new_key()!r}])"
    site.run(IMPORTS + WRITE)
    assert site.values("SELECT id FROM jobs_completed AS job WHERE job::text ~ 'a secret'") == []

    site.run(IMPORTS + READ, code=previous)
