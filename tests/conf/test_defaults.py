"""What a site gets without any setting."""

from __future__ import annotations

import logging
import re
from datetime import timedelta

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.db import connection
from django.utils import translation

from django_pgjobs import enqueue_batch, enqueue_many
from django_pgjobs.conf import PgJobsSettings, get_settings
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.definitions.retries import retry_duration
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.monitoring.durations import duration
from django_pgjobs.monitoring.status.health import read_health
from django_pgjobs.states import Outcome
from django_pgjobs.store.claim.claiming import stage_jobs
from django_pgjobs.store.finish.finishing import (
    Success,
    UnsuccessfulEnding,
    complete_jobs,
    end_attempts,
)
from django_pgjobs.testing import advance, run_jobs
from tests import factories
from tests.docs.blocks import DOCS
from tests.store.calls import claim_jobs

pytestmark = pytest.mark.quick


@pytest.fixture
def echo(db, declare):
    @declare(name="echo", unique_by="text")
    def echo(context, *, text=""):
        logging.getLogger("shop").warning("Echoing.")
        return [context.tenant_id, translation.get_language(), text]

    return echo


def nine():
    return 9


@pytest.mark.parametrize(
    ("name", "default", "other"),
    [
        ("default_max_attempts", 25, 3),
        ("backoff_cap", timedelta(hours=1), timedelta(minutes=10)),
        ("default_timeout", timedelta(hours=1), None),
        ("shutdown_timeout", timedelta(seconds=15), timedelta(seconds=30)),
        ("webhook_max_event_age", timedelta(days=3), None),
        ("outage_tolerance", timedelta(minutes=5), None),
        ("keep_logs", "all", "failed"),
        ("keep_language", "jobs", False),
        ("alert_admins", True, False),
        ("require_grants", True, False),
        ("holds_fail_health", False, True),
        ("follow_memory_limit", True, False),
    ],
)
def test_a_default_needs_no_setting_and_an_explicit_value_wins(name, default, other):
    def read(mapping):
        return getattr(PgJobsSettings.from_mapping(mapping), name)

    assert read({}) == default
    assert read({name.upper(): other}) == other
    # An environment variable that isn't set.
    assert read({name.upper(): ""}) == default


@pytest.mark.parametrize("value", [True, False])
@pytest.mark.parametrize(
    "key", ["DEFAULTS", "REQUIRE_SELECTION", "RETRY_AFTER_EXPIRY", "ENCRYPTION_KEY"]
)
def test_an_unknown_key_is_refused_and_points_to_the_changelog(key, value):
    with pytest.raises(ImproperlyConfigured, match=f"{key}.*changelog"):
        PgJobsSettings.from_mapping({key: value})


def test_the_guide_says_how_long_retries_last():
    guide = (DOCS / "guide/retries.md").read_text(encoding="utf-8")
    attempts, column = zip(*re.findall(r"(?m)^\| (\d+) \| (.+?) \|", guide), strict=True)

    assert tuple(duration(retry_duration(None, int(one))) for one in attempts) == column


@pytest.mark.exhaustive
def test_an_outage_of_an_hour_kills_none_of_a_thousand_jobs(echo):
    """Each job has its own clock, which moves by exactly the delays that the server draws."""
    conf, start, worker = get_settings(), factories.server_now(), {"worker_id": factories.WORKER}
    backoff = {"backoff_base": conf.backoff_base, "backoff_cap": conf.backoff_cap}
    jobs = enqueue_many(echo.prepare(text=str(number)) for number in range(1_000))
    clocks = {job.id: timedelta(0) for job in jobs}

    while claimed := claim_jobs(connection, limit=1_000).jobs:
        failures, successes = [], []
        for job in claimed:
            key = {"id": job.id, "fence_token": job.fence_token}
            if clocks[job.id] < timedelta(hours=1):
                failures.append(UnsuccessfulEnding(**key, outcome=Outcome.FAILED))
            else:
                successes.append(Success(**key, result=None))
        complete_jobs(connection, successes, **worker)
        end_attempts(connection, failures, **worker, **backoff, now=start)
        for job_id, due_at in ActiveJob.objects.values_list("id", "scheduled_at"):
            clocks[job_id] += due_at - start
        ActiveJob.objects.update(scheduled_at=start)
        stage_jobs(connection, limit=1_000)

    assert CompletedJob.objects.filter(status="completed").count() == 1_000


def test_one_failing_job_is_reported_long_before_it_dies(connection, declare):
    @declare(name="broken")
    def broken():
        raise ConnectionRefusedError

    broken.enqueue()
    for _ in range(3):
        run_jobs(raise_errors=False)
        advance("2 minutes")

    assert "failing" in {one.kind for one in read_health(connection, get_settings()).problems}


def test_a_completed_job_keeps_its_language_and_its_log(echo):
    with translation.override("de"):
        echo.enqueue()

    (run,) = run_jobs()

    assert run.result[1] == "de"
    assert "Echoing." in run.job.log


@pytest.mark.parametrize(
    ("pgjobs", "options", "tenant"),
    [
        ({}, {}, 7),
        ({}, {"tenant": 0}, 0),
        ({"CURRENT_TENANT": f"{__name__}.nine"}, {}, 9),
    ],
)
def test_a_child_inherits_the_tenant(settings, declare, echo, *, pgjobs, options, tenant):
    settings.PGJOBS = pgjobs

    @declare(name="parent")
    def parent():
        echo.using(**options).enqueue(text="a")
        return echo.using(**options).find(text="a").id

    parent.using(tenant=7).enqueue()
    first, child = run_jobs()

    assert (first.result, child.result[0]) == (child.id, tenant)
    assert echo.enqueue().tenant_id != 7


@pytest.mark.parametrize(
    ("members", "options", "tenant"),
    [([7, 7], {}, 7), ([7, 8], {}, 0), ([], {}, 0), ([7], {"tenant": 0}, 0)],
)
def test_a_callback_inherits_the_tenant(echo, members, options, tenant):
    jobs = [echo.using(tenant=one).prepare(text=str(n)) for n, one in enumerate(members)]

    enqueue_batch(jobs, always=echo.using(**options).prepare(text="callback"))

    assert run_jobs()[-1].result[::2] == [tenant, "callback"]


@pytest.mark.parametrize("length", [10, 100_000])
def test_a_callback_that_inherits_can_read_its_encrypted_arguments(
    settings, declare, echo, length
):
    settings.STORAGES = {"jobs": {"BACKEND": "django.core.files.storage.InMemoryStorage"}}
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "PAYLOAD_STORAGE": "jobs"}

    @declare(name="report", encrypt=True)
    def report(context, *, text):
        return [context.tenant_id, len(text)]

    enqueue_batch([echo.using(tenant=7).prepare()], always=report.prepare(text="?" * length))

    run = run_jobs()[-1]
    assert run.result == [7, length]
    assert "?" not in str(run.job.payload)
