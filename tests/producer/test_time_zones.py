"""A job runs in the time zone that was active when it was enqueued."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import partial
from importlib import import_module
from zoneinfo import ZoneInfoNotFoundError

import pytest
from dateutil import tz
from django.utils import timezone, translation

from django_pgjobs import enqueue_many, get_job
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations.actions.cloning import clone
from django_pgjobs.operations.actions.enqueueing import enqueue_job
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db

SITE = "America/Chicago"
TOKYO = "Asia/Tokyo"


@pytest.fixture(autouse=True)
def _site_zone(settings):
    settings.TIME_ZONE = SITE


def read_zone():
    return timezone.get_current_timezone_name()


async def aread_zone():
    return read_zone()


def enqueue_in(zone, job):
    with timezone.override(zone):
        return job.enqueue()


def results(*handles):
    run_jobs()
    return [get_job(handle.id).result for handle in handles]


@pytest.mark.parametrize("handler", [read_zone, aread_zone])
def test_each_job_runs_in_the_zone_of_its_enqueue(declare, handler):
    job = declare(handler)

    handles = [enqueue_in(zone, job) for zone in (TOKYO, None, UTC)]

    assert results(*handles) == [TOKYO, SITE, "UTC"]


def read_local_times():
    instants = (datetime(2027, month, 1, tzinfo=UTC) for month in (1, 7))
    return [f"{timezone.localtime(instant):%H:%M}" for instant in instants]


@pytest.mark.parametrize(
    ("find_zone", "times"),
    [
        (lambda: import_module("pytz").timezone("Europe/Paris"), ["01:00", "02:00"]),
        (lambda: import_module("pytz").FixedOffset(330), ["05:30", "05:30"]),
        (lambda: tz.gettz("Europe/Paris"), ["01:00", "02:00"]),
        (lambda: tz.tzoffset(None, -3600), ["23:00", "23:00"]),
        (tz.tzutc, ["00:00", "00:00"]),
    ],
)
def test_a_zone_of_another_library_reaches_the_job(declare, find_zone, times):
    assert results(enqueue_in(find_zone(), declare(read_local_times))) == [times]


def test_a_zone_that_the_worker_lacks_fails_only_a_job_that_uses_it(declare):
    handles = [declare(handler).enqueue() for handler in (read_zone, read_local_times)]
    ActiveJob.objects.update(meta={"active_zone": "Mars/Olympus"})

    unaffected, affected = run_jobs(raise_errors=False)

    assert (unaffected.job.id, unaffected.result) == (handles[0].id, "Mars/Olympus")
    assert affected.job.status == "failed"
    assert isinstance(affected.error, ZoneInfoNotFoundError)


def test_the_default_zone_is_not_stored():
    with timezone.override(SITE):
        assert noop.prepare().row.meta is None


def test_a_job_and_its_clone_keep_a_fixed_offset(declare):
    @declare
    def job():
        return timezone.localtime().strftime("%z %Z")

    original = enqueue_in(timezone.get_fixed_timezone(-90), job)

    assert results(original, clone(None, original.id)) == ["-0130 -0130"] * 2


@pytest.fixture
def remind(declare):
    def read_locale():
        return [translation.get_language(), read_zone()]

    return partial(declare, read_locale, unique_by=[])


@pytest.mark.parametrize("locale", [["fr", "Europe/Paris"], ["en-us", SITE]], ids=str)
@pytest.mark.parametrize("how", ["replace", "debounce", "one call"])
def test_new_arguments_bring_their_callers_locale(remind, how, locale):
    job = remind(debounce="1s") if how == "debounce" else remind().using(replace=True)
    with translation.override("de"), timezone.override(TOKYO):
        first = job.prepare()
    with translation.override(locale[0]), timezone.override(locale[1]):
        second = job.prepare()

    for call in [[first, second]] if how == "one call" else [[first], [second]]:
        handle, *_ = enqueue_many(call)
    advance(1)

    assert results(handle) == [locale]


def test_a_duplicate_leaves_the_locale_alone(remind):
    job = remind()
    handle = enqueue_in(TOKYO, job)
    enqueue_in("Europe/Paris", job)

    assert results(handle) == [["en-us", TOKYO]]


def test_a_site_that_does_not_keep_the_language_does_not_keep_the_zone(declare, settings):
    settings.PGJOBS = {"KEEP_LANGUAGE": False}

    assert results(enqueue_in(TOKYO, declare(read_zone))) == [SITE]


def test_a_chunk_has_the_jobs_of_one_zone(declare):
    calls = []

    @declare(chunk=10)
    def notify(jobs):
        calls.append((read_zone(), len(jobs)))

    for zone in (TOKYO, None, TOKYO, None, TOKYO):
        enqueue_in(zone, notify)
    run_jobs()

    assert sorted(calls) == [(SITE, 2), (TOKYO, 3)]


def test_a_clone_has_the_zone_of_the_job_and_not_of_the_operator(declare):
    job = declare(read_zone)
    originals = [enqueue_in(zone, job) for zone in (TOKYO, None)]

    with timezone.override("Europe/Berlin"):
        copies = [clone(None, original.id) for original in originals]

    assert results(*copies) == [TOKYO, SITE]


def test_a_job_that_an_operator_enqueues_does_not_get_their_zone():
    with timezone.override(TOKYO):
        enqueue_job(None, noop, {})

    assert ActiveJob.objects.get().meta is None


def test_a_hook_has_the_zone_of_its_job(declare):
    seen = []

    @declare
    def apologize():
        seen.append(read_zone())

    @declare(on_failure=apologize, max_attempts=1)
    def notify():
        raise ValueError

    enqueue_in(TOKYO, notify)
    run_jobs(raise_errors=False)

    assert seen == [TOKYO]
