"""Results that JSON has no form for, written by one release and read by another."""

from __future__ import annotations

import pytest

from tests.releases.catalog import last_of_format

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
assert [get_job(n).result for n in range(1, 6)] == VALUES
dependent = follow.using(after=[1, 2, 3, 4, 5]).enqueue()
get_job(6).send("go")
run_jobs()
assert dependent.result == repr(VALUES)
assert get_job(6).result == repr(VALUES[0])
"""


@pytest.fixture(autouse=True)
def jobs(site, tmp_path):
    (tmp_path / "result_jobs.py").write_text(JOBS)
    site.path.append(tmp_path)
    site.settings = "PGJOBS['JOB_MODULES'] = ['result_jobs']\n"


def test_the_previous_release_reads_todays_results(site, previous):
    site.run(IMPORTS + WRITE)

    site.run(IMPORTS + READ, code=previous)


READ_AWKWARD = """
assert [get_job(1).result, get_job(2).result] == ["x" * 900_000, chr(0)]
"""


def test_the_previous_release_reads_a_large_result_and_one_with_nul(site, previous):
    site.manage("migrate")
    write = "VALUES[:] = 'x' * 900_000, chr(0); make.enqueue(0); make.enqueue(1); run_jobs()"
    site.run(IMPORTS + write)

    site.run(IMPORTS + READ_AWKWARD, code=previous)


def test_results_that_were_hidden_from_0_3_are_read(site, code_of):
    """0.14.4 encloses such results in a database that was upgraded from 0.3."""
    site.manage("migrate", code=code_of(last_of_format(5)))
    site.run(IMPORTS + WRITE, code=code_of(last_of_format(18)))
    assert len(site.values("SELECT id FROM jobs_completed WHERE result::jsonb ? '$unkept'")) == 4

    site.manage("migrate")

    site.run(IMPORTS + READ)
