"""What 0.6 does with encrypted values, if a site turns them on before its upgrade is complete."""

from __future__ import annotations

import pytest

from django_pgjobs.definitions.arguments.encryption import new_key
from tests.releases.catalog import RELEASES

pytestmark = pytest.mark.exhaustive

JOBS = """
import logging
from django_pgjobs import EnqueuedJob, get_job, job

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
from django_pgjobs.exceptions import UndecodablePayload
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
for row in CompletedJob.objects.all():
    handle = EnqueuedJob(row.pk, "", created=False)
    assert "$encrypted" in handle.read_output().text
    try:
        raise AssertionError(handle.result)
    except UndecodablePayload:
        pass
get_job(4).send("go")
own = TELLERS[0].enqueue("plain")
runs = run_jobs(raise_errors=False)
assert {type(run.error) for run in runs if run.id == 4} == {UndecodablePayload}
assert own.result == own.read_output().text == "plain"
"""


def test_0_6_raises_an_error_instead_of_misreading_or_restarting(site, code_of, tmp_path):
    (tmp_path / "sealed_jobs.py").write_text(JOBS)
    site.path.append(tmp_path)
    common = f"PGJOBS.update(JOB_MODULES=['sealed_jobs'], ENCRYPTION_KEYS=[{new_key()!r}])"
    site.settings = f"{common}; PGJOBS['ENCRYPT_RESULTS'] = True"
    site.run(IMPORTS + WRITE)

    site.settings = common
    site.run(IMPORTS + READ, code=code_of(next(one for one in RELEASES if one.format == 8)))
