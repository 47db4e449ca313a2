"""What ``PGJOBS["DEFAULTS"]`` changes, and that nothing changes without it."""

from __future__ import annotations

import logging
import re
from dataclasses import asdict
from datetime import timedelta

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.db import connection
from django.utils import translation

from django_pgjobs import __version__, enqueue_batch, enqueue_many
from django_pgjobs.conf import PgJobsSettings, get_settings
from django_pgjobs.conf.defaults import NEWEST, is_at_least
from django_pgjobs.definitions.arguments.encryption import new_key
from django_pgjobs.definitions.retries import retry_duration
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.observability.durations import duration
from django_pgjobs.observability.status.health import read_health
from django_pgjobs.states import Outcome
from django_pgjobs.store.claim import stage_jobs
from django_pgjobs.store.finish import Success, UnsuccessfulEnding, complete_jobs, end_attempts
from django_pgjobs.testing import advance, run_jobs
from tests import factories
from tests.docs.blocks import DOCS
from tests.store.calls import claim_jobs

pytestmark = pytest.mark.quick

RECOMMENDED = {"DEFAULTS": "0.4"}


@pytest.fixture(autouse=True)
def recommended(original_settings, settings):
    settings.PGJOBS = RECOMMENDED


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
    ("name", "original", "recommended_value"),
    [
        ("default_max_attempts", 3, 25),
        ("backoff_cap", timedelta(minutes=10), timedelta(hours=1)),
        ("inherit_tenant", False, True),
        ("keep_logs", "failed", "all"),
        ("keep_language", False, "jobs"),
        ("health_always_exits", True, False),
        ("follow_cpu_limit", False, True),
    ],
)
def test_a_default_changes_only_on_request_and_an_explicit_value_wins(
    name, original, recommended_value
):
    def read(mapping):
        return getattr(PgJobsSettings.from_mapping(mapping), name)

    assert read({}) == read(RECOMMENDED | {name.upper(): original}) == original
    assert read(RECOMMENDED) == read({name.upper(): recommended_value}) == recommended_value
    # An environment variable that isn't set.
    assert read(RECOMMENDED | {name.upper(): ""}) == recommended_value


SINCE_0_7 = {
    "DEFAULT_TIMEOUT": timedelta(hours=1),
    "PROGRESS_EXTENDS_TIMEOUT": True,
    "SHUTDOWN_TIMEOUT": timedelta(seconds=15),
    "EXACT_OUTCOMES": True,
    "RETRY_AFTER_EXPIRY": False,
    "FULL_REPLACE": True,
    "UNIQUE_NEXT_RUN": True,
    "SQL_DECLARED_OPTIONS": True,
    "SERVE_CELERY_QUEUES": False,
    "ENCRYPT_RESULTS": True,
    "INHERIT_TAGS": True,
    "REQUIRE_SELECTION": True,
    "REQUIRE_GRANTS": True,
    "FAIR_NAMES": True,
}


def changes(before, after):
    old, new = (asdict(PgJobsSettings.from_mapping(one)) for one in (before, after))
    return {key.upper(): new[key] for key in new.keys() - {"defaults"} if new[key] != old[key]}


def test_a_version_adds_to_the_previous_one_and_each_addition_can_be_undone():
    older, newer = {"DEFAULTS": "0.4"}, {"DEFAULTS": "0.7"}

    assert changes(older, newer) == SINCE_0_7
    assert {
        key: one for key, one in changes(newer, older).items() if not isinstance(one, bool)
    } == {
        "DEFAULT_TIMEOUT": None,
        "SHUTDOWN_TIMEOUT": timedelta(seconds=30),
    }
    assert changes(older, newer | changes(newer, older)) == {}


def test_0_8_adds_four_changes():
    assert changes({"DEFAULTS": "0.7"}, {"DEFAULTS": "0.8"}) == {
        "READ_FROM_PRIMARY": True,
        "ISOLATE_COMMANDS": True,
        "WEBHOOK_MAX_EVENT_AGE": timedelta(days=3),
        "DETECT_BULK_EMAIL": True,
    }


def test_0_10_adds_three_changes():
    assert changes({"DEFAULTS": "0.8"}, {"DEFAULTS": "0.10"}) == {
        "STRICT_ERASURE_LISTS": True,
        "EXACT_TYPES": True,
        "WEBHOOK_BREAKER_PER_URL": True,
    }


def test_0_12_adds_four_changes():
    assert changes({"DEFAULTS": "0.10"}, {"DEFAULTS": "0.12"}) == {
        "REFUSE_NONE_FILTERS": True,
        "FOLLOW_MEMORY_LIMIT": True,
        "ALERT_ADMINS": True,
        "HOLDS_FAIL_HEALTH": False,
    }


def test_0_13_adds_four_changes():
    assert changes({"DEFAULTS": "0.12"}, {"DEFAULTS": "0.13"}) == {
        "WAIT_FOR_RATE_LIMITS": True,
        "PROTECT_SHARES": True,
        "ISOLATE_FAILURES": True,
        "REFUSE_ENCRYPTED_FILTERS": True,
    }


def test_0_14_adds_three_changes():
    assert changes({"DEFAULTS": "0.13"}, {"DEFAULTS": "0.14"}) == {
        "STRICT_STEPS": True,
        "STRICT_SCHEDULES": True,
        "OUTAGE_TOLERANCE": timedelta(minutes=5),
    }


@pytest.mark.parametrize(
    ("version", "meaning"),
    [("0.3", None), ("0.6", "0.4"), ("0.11", "0.10"), (__version__.rpartition(".")[0], NEWEST)],
)
def test_a_release_without_changes_means_the_one_before_it(version, meaning):
    assert changes({"DEFAULTS": meaning}, {"DEFAULTS": version}) == {}


def test_versions_compare_in_the_order_of_their_releases():
    versions = [None, "0.4", "0.10", "0.12", NEWEST]

    assert [one for one in versions if is_at_least(one, "0.10")] == ["0.10", "0.12", NEWEST]


def test_the_reference_lists_exactly_what_the_newest_version_changes():
    page = (DOCS / "reference/defaults.md").read_text()
    keys = " ".join(re.findall(r"^\| (\[?`.+?) \|", page, re.MULTILINE))

    assert set(re.findall("`(.+?)`", keys)) == set(changes({}, {"DEFAULTS": NEWEST}))


@pytest.mark.parametrize("version", ["0.99", "latest", 0.4, True, {"MAX_ATTEMPTS": 3}])
def test_an_unknown_version_names_the_known_ones(version):
    with pytest.raises(ImproperlyConfigured, match=r"DEFAULTS.*'0\.4'"):
        PgJobsSettings.from_mapping({"DEFAULTS": version})


def test_the_guide_says_how_long_retries_last(settings):
    guide = (DOCS / "guide/retries.md").read_text(encoding="utf-8")
    attempts, column = zip(*re.findall(r"(?m)^\| (\d+) \| (.+?) \|", guide), strict=True)
    settings.PGJOBS = {"DEFAULTS": NEWEST}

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
        (RECOMMENDED, {}, 7),
        (RECOMMENDED, {"tenant": 0}, 0),
        (RECOMMENDED | {"CURRENT_TENANT": f"{__name__}.nine"}, {}, 9),
        ({}, {}, 0),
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
    ("pgjobs", "members", "options", "tenant"),
    [
        (RECOMMENDED, [7, 7], {}, 7),
        (RECOMMENDED, [7, 8], {}, 0),
        (RECOMMENDED, [], {}, 0),
        (RECOMMENDED, [7], {"tenant": 0}, 0),
        ({}, [7], {}, 0),
    ],
)
def test_a_callback_inherits_the_tenant(settings, echo, *, pgjobs, members, options, tenant):
    settings.PGJOBS = pgjobs
    jobs = [echo.using(tenant=one).prepare(text=str(n)) for n, one in enumerate(members)]

    enqueue_batch(jobs, always=echo.using(**options).prepare(text="callback"))

    assert run_jobs()[-1].result[::2] == [tenant, "callback"]


@pytest.mark.parametrize("length", [10, 100_000])
def test_a_callback_that_inherits_can_read_its_encrypted_arguments(
    settings, declare, echo, length
):
    settings.STORAGES = {"jobs": {"BACKEND": "django.core.files.storage.InMemoryStorage"}}
    settings.PGJOBS = RECOMMENDED | {"ENCRYPTION_KEYS": [new_key()], "PAYLOAD_STORAGE": "jobs"}

    @declare(name="report", encrypt=True)
    def report(context, *, text):
        return [context.tenant_id, len(text)]

    enqueue_batch([echo.using(tenant=7).prepare()], always=report.prepare(text="?" * length))

    run = run_jobs()[-1]
    assert run.result == [7, length]
    assert "?" not in str(run.job.payload)
