"""Workers of 0.3 beside today's, with values that only one of them writes."""

from __future__ import annotations

import pytest

from django_pgjobs.definitions.arguments.encryption import new_key
from tests.releases.catalog import RELEASES

pytestmark = pytest.mark.exhaustive

JOBS = """
from django.core.exceptions import ValidationError
from django_pgjobs import get_job, job

@job(max_attempts=1)
def take(value):
    return repr(value)

@job(encrypt=True)
def hide(value):
    return repr(value)

@job
def flow(context, makes):
    made = context.step("make", lambda: (1, 2) if makes else None)
    return repr([made, context.receive("go").value])

@job
def catch(context, reads):
    def fail():
        raise ValidationError({"email": "Invalid."}) if reads else KeyError((1, 2))
    try:
        context.step("fail", fail)
    except Exception as error:
        text = str(error.message_dict if reads else error)
    context.receive("go", timeout="1 day")
    return text
"""

IMPORTS = """
from django.core.management import call_command
from django_pgjobs.testing import advance, run_jobs
from value_jobs import *
"""

RESULTS = "SELECT result FROM jobs_completed ORDER BY id"


def test_an_old_worker_leaves_new_types_to_a_new_one(site, code_of, tmp_path):
    old = code_of(next(one for one in RELEASES if one.format == 5))
    (tmp_path / "value_jobs.py").write_text(JOBS)
    site.path.append(tmp_path)
    site.settings = f"PGJOBS['ENCRYPTION_KEYS'] = [{new_key()!r}]"
    begin = "a, b, c = flow.enqueue(True), flow.enqueue(False), catch.enqueue(False)"
    then = (
        "a.send('go'); b.send('go', {3}); c.send('go'); take.enqueue({4: 5}); hide.enqueue((6,))"
    )
    site.run(f"{IMPORTS}call_command('migrate'); {begin}; run_jobs(); {then}")

    work = "catch.enqueue(True); call_command('pgjobs_worker', '--until-empty')"
    site.run(IMPORTS + work, code=old)

    assert site.values(RESULTS) == ["(1, 2)"]
    requeued = "SELECT count(DISTINCT job_id) FROM job_attempts WHERE error_message ~ 'needs'"
    assert site.values(requeued) == [4]
    site.run(IMPORTS + "advance('2 days'); run_jobs()")
    assert site.values(RESULTS) == [
        *("[(1, 2), None]", "[None, {3}]", "(1, 2)", "{4: 5}", "(6,)"),
        "{'email': ['Invalid.']}",
    ]
