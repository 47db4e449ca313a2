"""Stored progress tells a hung job from a slow one, and how fast a job advances."""

from __future__ import annotations

import json

import pytest
from django.db import connection

from tests.factories import running_job
from tests.store import calls
from tests.store.rows import PAST, select

pytestmark = pytest.mark.django_db


def report_after_five(current, *, baseline=2):
    job = running_job(progress={"current": 5})
    with connection.cursor() as cursor:
        cursor.execute(
            "UPDATE jobs_active SET advanced_at = %s, baseline_at = %s, baseline = %s",
            [PAST, PAST, baseline],
        )
    assert calls.report(connection, job, json.dumps({"current": current, "message": "Waiting"}))


@pytest.mark.parametrize(("current", "has_advanced"), [(5, False), (6, True)])
def test_a_new_message_alone_is_no_advance(current, has_advanced):
    report_after_five(current)

    assert (select("advanced_at", "jobs_active") != [PAST]) is has_advanced


@pytest.mark.parametrize(("baseline", "current"), [(0, 6), (2, 4)])
def test_the_rate_is_measured_again_after_zero_or_a_step_back(baseline, current):
    report_after_five(current, baseline=baseline)

    assert select("baseline", "jobs_active", "baseline_at = advanced_at") == [current]


@pytest.mark.parametrize("current", [5, 6])
def test_later_progress_keeps_the_baseline_of_the_rate(current):
    report_after_five(current)

    assert select("baseline, baseline_at", "jobs_active") == [(2, PAST)]
