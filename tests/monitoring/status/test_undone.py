"""Work that is never late, yet doesn't get done, is one problem for each cause."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs import enqueue_batch, operations
from django_pgjobs.conf import get_settings
from django_pgjobs.models import ActiveJob, JobAttempt
from django_pgjobs.models.steps import JobCursor
from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.monitoring.status import losses
from django_pgjobs.monitoring.status.health import read_problems_of_tenants
from django_pgjobs.parsing.suggestions import find_misspelled
from django_pgjobs.store.maintenance.upkeep import expire_jobs
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import noop
from tests.monitoring.backlogs import (
    add_message,
    add_step,
    ago,
    blocked,
    cancelled_by,
    expired,
    interrupted,
    line_up,
    old_batch,
    problems_of,
    set_up_site,
    snoozing,
    suspended,
    took,
    tree_of,
    wait_for,
)

MINUTE, HOUR = timedelta(minutes=1), timedelta(hours=1)


@pytest.fixture
def site(connection):
    set_up_site(connection)
    connection.execute("UPDATE job_workers SET queues = '{default,email}'")
    return connection


def why(job):
    return " ".join(diagnose(job.pk).reasons)


class TestExpiredJobs:
    def test_are_a_problem_until_they_are_redriven(self, site):
        job = factories.pending_job(expires_at=ago())
        expire_jobs(site, limit=9)
        assert tree_of(site) == [("expired_jobs", [])]

        operations.redrive([job.pk])

        assert tree_of(site) == []

    def test_are_never_expected_in_a_queue_without_workers(self, site, settings):
        settings.PGJOBS = {"EXPECTED_CANCELLATIONS": ["ping"]}
        expired(job_name="ping", queue_name="email")
        expired(job_name="ping", queue_name="emial")

        (problem,) = problems_of(site)

        assert problem.name == "emial"
        assert "'email'" in problem.detail

    def test_are_a_consequence_of_what_held_them(self, site):
        factories.BreakerFactory(state="open", job_names=[])
        blocked("breaker bank", expires_at=ago())
        expire_jobs(site, limit=9)

        assert tree_of(site) == [("breaker", ["expired_jobs"])]

    def test_are_shown_to_their_own_tenant_only(self, site):
        expired(tenant_id=1)

        assert [len(read_problems_of_tenants(site, get_settings(), [n])) for n in (1, 2)] == [1, 0]


class TestCancelledDependents:
    @pytest.mark.slow
    def test_name_the_job_whose_redrive_brings_them_back(self, site):
        enqueue_batch([noop.prepare()], on_success=noop.prepare())
        member, callback = (ActiveJob.objects.get(status=one) for one in ("pending", "blocked"))
        noop.using(after=[callback.pk]).enqueue()
        operations.cancel([member.pk])
        run_jobs()

        (problem,) = problems_of(site)
        assert (problem.job_id, problem.text[:2]) == (member.pk, "2 ")
        operations.redrive([member.pk])
        assert tree_of(site) == []

    def test_beyond_the_bound_keep_their_cause_and_are_counted_with_a_plus(
        self, site, monkeypatch
    ):
        monkeypatch.setattr(losses, "COUNT_AT_MOST", 2)
        between = cancelled_by(f"job {factories.dead_job(fingerprint='f').pk}")
        for _ in range(3):
            cancelled_by(f"job {between.pk}")

        (problem,) = problems_of(site)

        assert problem.consequences[0].text.startswith("2+ ")

    def test_of_a_purged_job_are_a_problem(self, site):
        cancelled_by("job 999999999999")

        assert tree_of(site) == [("cancelled_dependents", [])]


class TestASnoozingJob:
    @pytest.mark.parametrize("excuse", ["usual", "step", "cursor", "wait", "few"])
    def test_is_a_problem_unless_it_has_an_excuse(self, site, excuse):
        job = snoozing()
        assert tree_of(site) == [("snoozing", [])]

        match excuse:
            case "usual":
                took(HOUR, job_name=job.job_name)
            case "step":
                add_step(job, kind="step", finished_at=ago(MINUTE))
            case "cursor":
                JobCursor.objects.create(job_id=job.pk, fence_token=JobAttempt.objects.last().pk)
            case "wait":
                add_step(job, kind="job", awaited_id=1)
            case "few":
                JobAttempt.objects.filter(claim=1).delete()

        assert tree_of(site) == []

    def test_is_one_problem_with_its_dependents(self, site, settings):
        blocked(f"job {snoozing(job_name='poll').pk}")
        assert tree_of(site) == [("blocked", ["snoozing"])]

        settings.PGJOBS = {"EXPECTED_WAITS": ["poll"]}

        assert tree_of(site) == []

    def test_is_explained_with_its_count_and_age(self, site):
        assert "12 times in 40 min" in why(snoozing(times=12))


def test_a_job_that_workers_keep_requeuing_is_one_problem_with_its_dependents(site, settings):
    interrupted(times=9)
    assert tree_of(site) == []

    blocked(f"job {interrupted(job_name='export').pk}")
    assert tree_of(site) == [("interrupted", ["blocked"])]

    settings.PGJOBS = {"EXPECTED_WAITS": ["export"]}
    assert tree_of(site) == []


def test_a_deadlock_through_a_batch_and_a_group_is_one_problem(site):
    batch, first = old_batch(), suspended()
    line_up(site, "group 0/a", first, blocked("group 0/a", batch_id=batch.pk))
    wait_for(first, batch, "batch")

    assert [one.kind for one in problems_of(site)] == ["deadlock"]


def test_the_first_job_of_a_group_does_not_wait_for_itself(site):
    line_up(site, "group 0/a", first := blocked("group 0/a", due=MINUTE))
    wait_for(suspended(), first)

    assert tree_of(site) == []


def test_a_similar_message_is_a_problem_only_while_it_is_unread(site):
    add_step(job := suspended(), topics=["approved", "rejected"])
    add_message(job, "aproved")
    assert [one.name for one in problems_of(site)] == ["approved"]
    assert "'aproved'" in why(job)

    add_step(job, name="aproved", finished_at=ago())

    assert tree_of(site) == []


@pytest.mark.parametrize(
    ("sent", "awaited", "is_typo"),
    [
        ("OK ", "ok", True),
        ("order_paid", "order-paid", True),
        ("decisoin", "decision", True),
        ("decision", "decision", False),
        ("approval-2", "approval-1", False),
        ("finance_approval", "manager_approval", False),
    ],
)
def test_which_names_are_typos(sent, awaited, is_typo):
    assert bool(find_misspelled(sent, [awaited])) == is_typo
