"""A job runs in the time zone that was active when it was enqueued."""

from __future__ import annotations

from datetime import UTC

import pytest
from django.utils import timezone

from django_pgjobs import get_job
from django_pgjobs.administration.operations.cloning import clone
from django_pgjobs.administration.operations.enqueueing import enqueue_job
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import run_jobs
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


@pytest.mark.parametrize("zone", [SITE, timezone.get_fixed_timezone(90)], ids=str)
def test_the_default_zone_and_one_without_a_name_are_not_stored(zone):
    with timezone.override(zone):
        assert noop.prepare().row.meta is None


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
