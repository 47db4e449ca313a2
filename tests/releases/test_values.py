"""Arguments, steps and messages that JSON has no form for, written by one release for another."""

from __future__ import annotations

import pytest

from django_pgjobs.definitions.privacy.encryption import new_key
from tests.releases.catalog import PREVIOUS, RELEASES, last_of_format
from tests.releases.sites import WITH_DEFAULTS

pytestmark = pytest.mark.exhaustive

JOBS = """
from dataclasses import dataclass
from django.core.exceptions import ValidationError
from django_pgjobs import get_job, job

@job(max_attempts=1)
def take(value):
    return repr(value)

@dataclass
class Point:
    x: int

@job(max_attempts=1)
def draw(point: Point):
    return repr(point)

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

WRITE = """
call_command("migrate")
a, b, c = flow.enqueue(True), flow.enqueue(False), catch.enqueue(False)
catch.enqueue(True)
run_jobs()
a.send("go"), b.send("go", {3}), c.send("go")
take.enqueue({4: 5}), hide.enqueue((6,)), draw.enqueue(Point(7))
"""
FINISH = """
from django_pgjobs.models import CompletedJob
advance("2 days")
run_jobs()
for row in CompletedJob.objects.order_by("pk"):
    print(get_job(row.pk).result)
"""

INVALID = "{'email': ['Invalid.']}"
EXPECTED = ["[(1, 2), None]", "[None, {3}]", "(1, 2)", INVALID, "{4: 5}", "(6,)", "Point(x=7)"]


def first_of_format(number):
    return next(release for release in RELEASES if release.format == number)


@pytest.fixture(autouse=True)
def jobs(site, tmp_path):
    (tmp_path / "value_jobs.py").write_text(JOBS)
    site.path.append(tmp_path)
    site.settings = f"PGJOBS['ENCRYPTION_KEYS'] = [{new_key()!r}]\n"


@pytest.mark.parametrize(
    ("release", "line"),
    [
        (first_of_format(11), ""),
        (last_of_format(18), ""),
        (last_of_format(18), WITH_DEFAULTS),
        (PREVIOUS, ""),
    ],
    ids=["0.9", "0.14.4", "0.14.4 with DEFAULTS", "previous"],
)
def test_the_values_of_a_release_arrive_with_their_types(site, code_of, release, line):
    site.settings += line
    site.run(IMPORTS + WRITE, code=code_of(release))
    site.settings = site.settings.replace(WITH_DEFAULTS, "")
    site.manage("migrate")

    assert site.run(IMPORTS + FINISH).splitlines() == EXPECTED


def test_todays_values_arrive_with_their_types_after_a_rollback(site, previous):
    site.run(IMPORTS + WRITE)

    assert site.run(IMPORTS + FINISH, code=previous).splitlines() == EXPECTED


def test_the_error_of_a_step_that_failed_in_0_3_is_raised_again(site, code_of):
    begin = "catch.enqueue(True); call_command('pgjobs_worker', '--until-empty')"
    site.run(f"{IMPORTS}call_command('migrate'); {begin}", code=code_of(first_of_format(5)))
    site.manage("migrate")

    assert site.run(IMPORTS + FINISH).splitlines() == [INVALID]
