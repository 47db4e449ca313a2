"""A job that advances, or is within a timeout that it declares, is not hung."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs import JobContext, job
from django_pgjobs.handler.cursors import store_cursor
from django_pgjobs.store.finish.finishing import report_progress
from tests import factories
from tests.monitoring.backlogs import (
    add_step,
    ago,
    blocked,
    hold_limit,
    running_for,
    set_up_site,
    took,
    tree_of,
)

HOUR = timedelta(hours=1)
HUNG = [("long_running", [])]


@job(timeout=3 * HOUR)
def timed():
    pass


@job(progress_timeout=3 * HOUR)
def paced(context: JobContext):
    pass


@pytest.fixture
def site(connection):
    set_up_site(connection)
    for name in ("tests.noop", timed.name, paced.name):
        took(timedelta(seconds=1), job_name=name)
    return connection


def report(site, run, value):
    progress = {(run.pk, run.fence_token): f'{{"current": {value}, "message": "{ago()}"}}'}
    report_progress(site, progress, worker_id=factories.WORKER)


def checkpoint(site, run, value):
    store_cursor(run.pk, run.fence_token, value)


@pytest.mark.parametrize("advance", [report, checkpoint])
def test_a_job_is_hung_only_while_it_does_not_advance(site, advance):
    run = running_for(HOUR)
    advance(site, run, 1)
    assert tree_of(site) == []

    site.execute("UPDATE jobs_active SET advanced_at = %s", [ago()])
    site.execute("UPDATE job_cursors SET saved_at = %s", [ago()])
    advance(site, run, 1)
    assert tree_of(site) == HUNG

    advance(site, run, 2)
    assert tree_of(site) == []


def test_a_finished_step_is_an_advance(site):
    add_step(running_for(), kind="step", finished_at=factories.server_now())

    assert tree_of(site) == []


@pytest.mark.parametrize("declared", [timed, paced])
def test_a_declared_timeout_outranks_the_usual_run_time(site, declared):
    running_for(2 * HOUR, job_name=declared.name)
    assert tree_of(site) == []

    running_for(4 * HOUR, job_name=declared.name)
    assert tree_of(site) == HUNG


def test_the_default_timeout_excuses_no_job(site, settings):
    settings.PGJOBS = {"DEFAULT_TIMEOUT": 3 * HOUR}
    running_for()

    assert tree_of(site) == HUNG


def test_a_healthy_job_is_not_blamed_for_the_jobs_behind_it(site):
    factories.LimitFactory()
    hold_limit(site, "limit bank", running_for(2 * HOUR, job_name=timed.name))
    blocked("limit bank")

    assert tree_of(site) == [("blocked", [])]
