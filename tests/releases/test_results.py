"""Results that 0.3 dropped and 0.4 began to store, read by the release that a site comes from."""

from __future__ import annotations

import pytest

from tests.releases.catalog import RELEASES

pytestmark = pytest.mark.exhaustive

JOBS = """
from django_pgjobs import get_job, job

VALUES = [(1, {"a.B": 1}), {"a": [{2}]}, [frozenset([3])], {4: 5}, {"$tuple": [6]}]

@job
def make(index):
    return VALUES[index]

@job(atomic=True)
def make_atomically(index):
    return VALUES[index]

@job(pool="processes")
def make_in_child(index):
    return VALUES[index]

@job
async def make_async(index):
    return VALUES[index]

@job(max_attempts=1)
def follow(context):
    return repr([parent.result for parent in context.parents])

@job(max_attempts=1)
def flow(context):
    outcome = context.wait_for_job("made", 1)
    context.receive("go")
    return repr(outcome.result)
"""

IMPORTS = """
from django.core.management import call_command
from django_pgjobs.testing import run_jobs
from result_jobs import *
"""

WRITE = """
call_command("migrate", "django_pgjobs")
for index, one in enumerate([make, make_atomically, make_in_child, make_async, make]):
    one.enqueue(index)
call_command("pgjobs_worker", "--until-empty")
assert [get_job(n).result for n in range(1, 6)] == VALUES
assert flow.enqueue().id == 6
run_jobs()
"""

READ = """
assert [get_job(n).result for n in range(1, 6)] == expected
dependent = follow.using(after=[1, 2, 3, 4, 5]).enqueue()
get_job(6).send("go")
run_jobs()
assert dependent.result == repr(expected)
assert get_job(6).result == repr(expected[0])
"""


@pytest.mark.parametrize(
    ("old_format", "expected"), [(5, "[None] * 4 + VALUES[4:]"), (8, "VALUES")], ids=["0.3", "0.6"]
)
def test_the_previous_release_reads_what_it_always_did(
    site, code_of, tmp_path, old_format, expected
):
    old = code_of(next(one for one in RELEASES if one.format == old_format))
    (tmp_path / "result_jobs.py").write_text(JOBS)
    site.path.append(tmp_path)
    site.settings = "PGJOBS['JOB_MODULES'] = ['result_jobs']"
    site.manage("migrate", "django_pgjobs", code=old)

    site.run(IMPORTS + WRITE)

    site.run(f"{IMPORTS}expected = {expected}{READ}", code=old)
