"""Work that stands still is a problem, and its cause comes before its symptoms."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest
from django.core.management import call_command
from django.db import connections

from django_pgjobs import operations
from django_pgjobs.conf import get_settings
from django_pgjobs.handler.errors import NEEDS_NEWER_CODE, fingerprint_error
from django_pgjobs.models import ActiveJob
from django_pgjobs.monitoring.metrics import read_samples_from
from django_pgjobs.monitoring.status import lateness
from django_pgjobs.monitoring.status.causes import fold_symptoms
from django_pgjobs.monitoring.status.health import read_problems_of_tenants
from django_pgjobs.monitoring.status.problems import Problem
from django_pgjobs.operations.actions import pause_job
from django_pgjobs.operations.actions.mutes import mute, unmute
from tests import factories
from tests.app.jobs import noop
from tests.monitoring.backlogs import (
    ago,
    blocked,
    cancelled_by,
    failing,
    health_of,
    hold_limit,
    line_up,
    old_batch,
    problems_of,
    running_for,
    site,
    skipped_schedule,
    took,
    tree_of,
)
from tests.releases.schemas import migrate_old_rows

__all__ = ["site"]

SECOND, MINUTE, HOUR = timedelta(seconds=1), timedelta(minutes=1), timedelta(hours=1)


@pytest.fixture
def slow_bank(settings):
    settings.PGJOBS = {"SLOW_LIMITS": ["bank"]}


class TestBlockedJobs:
    def test_are_late_after_their_queues_target(self, site):
        factories.LimitFactory(at_a_time=None, per_period=5, period=HOUR)
        blocked("limit bank", due=4 * MINUTE)
        blocked('limit bank/"private"', due=4 * MINUTE)
        assert tree_of(site) == []

        operations.set_target("default", MINUTE)

        (problem,) = problems_of(site)
        assert (problem.key, problem.is_error) == ("limit:bank", True)
        assert "2 jobs" in problem.text
        assert "5 per 1 h" in problem.detail
        assert "private" not in str(problem)

    def test_are_in_the_metrics_and_the_json(self, site):
        factories.LimitFactory()
        blocked("limit bank")
        blocked('limit bank/"x"', due=MINUTE)

        samples = {one[:2]: one[2] for one in read_samples_from(site, get_settings())}
        answer = json.loads(json.dumps(health_of(site).as_dict()))

        assert samples["pgjobs_problem", ("blocked", "bank", "error")] == 1
        assert samples["pgjobs_queue_oldest_blocked_seconds", ("default",)] >= 1_200
        assert answer["blocked"][0]["oldest_blocked_age_seconds"] >= 1_200
        assert [one["key"] for one in answer["problem_details"]] == ["limit:bank"]

    def test_name_the_job_that_holds_the_limit(self, site):
        factories.LimitFactory()
        holder = running_for(SECOND)
        hold_limit(site, "limit bank", holder)
        blocked("limit bank")

        (problem,) = problems_of(site)
        assert f"#{holder.pk}" in problem.detail

    @pytest.mark.usefixtures("slow_bank")
    def test_are_expected_at_a_slow_limit_unless_it_is_zero(self, site):
        limit = factories.LimitFactory()
        first = blocked("limit bank")
        line_up(site, "group 0/g", first, blocked("group 0/g"))
        blocked(f"job {first.pk}")
        # It has just been unblocked.
        factories.pending_job(scheduled_at=ago(), held_cost=1)
        assert tree_of(site) == []

        limit.at_a_time_override = 0
        limit.save()

        assert tree_of(site) == [("blocked", ["blocked", "blocked"])]

    @pytest.mark.usefixtures("slow_bank")
    def test_at_a_slow_limit_hide_no_other_late_job(self, site):
        factories.LimitFactory()
        blocked("limit bank")
        factories.pending_job(scheduled_at=ago())

        assert tree_of(site) == [("late_queue", [])]

    def test_of_a_paused_name(self, site):
        pause_job(None, noop.name, reason="bad data")
        blocked(f"job-pause {noop.name}")

        (problem,) = problems_of(site)
        assert (problem.kind, problem.name) == ("paused_job", noop.name)
        assert "bad data" in problem.detail

    def test_are_found_behind_more_gates_than_are_visited(self, site, monkeypatch):
        monkeypatch.setattr(lateness, "MAX_GATES_PER_KIND", 2)
        factories.LimitFactory()
        blocked("group 0/z")
        for key in "abcd":
            blocked(f"group 0/{key}", due=SECOND)
        blocked("limit bank")

        gates = {jobs.gate for jobs in health_of(site).backlog.blocked}

        assert gates == {"group 0/a", "group 0/b", "group 0/z", "limit bank"}

    def test_a_tenant_sees_only_its_own(self, site):
        blocked("limit bank", tenant_id=1)

        def count(tenant):
            return len(read_problems_of_tenants(connections["default"], get_settings(), [tenant]))

        assert (count(1), count(2)) == (1, 0)


class TestARunningJob:
    @pytest.mark.parametrize(
        ("history", "fields", "is_late"),
        [
            ([SECOND], {}, True),
            ([], {}, True),
            ([], {"progress": {"current": 1}}, False),
            ([5 * MINUTE], {}, False),
            ([SECOND, SECOND, 15 * MINUTE], {}, False),
        ],
    )
    def test_is_late_when_it_runs_far_longer_than_usual(self, site, history, fields, is_late):
        for time in history:
            took(time)
        running_for(**fields)

        assert tree_of(site) == [("long_running", [])] * is_late

    @pytest.mark.usefixtures("slow_bank")
    def test_is_the_one_cause_of_all_that_waits_for_it(self, site):
        took(SECOND)
        factories.LimitFactory()
        batch = old_batch()
        hung = running_for(batch_id=batch.pk)
        hold_limit(site, "limit bank", hung)
        blocked("limit bank")
        line_up(site, "group 0/g", hung, blocked("group 0/g"))
        blocked(f"batch {batch.pk}")
        skipped_schedule(site, hung)

        (problem,) = problems_of(site)

        assert (problem.key, problem.job_id) == ("long_running:tests.noop", hung.pk)
        assert [one.kind for one in problem.consequences] == [
            *["blocked"] * 3,
            "stalled_batch",
            "skipped_schedule",
        ]
        assert all(value in problem.detail for value in ("1 s", "2.0", f"--force {hung.pk}"))
        assert "limit:bank" in health_of(site).ongoing

    def test_is_reported_no_later_than_its_symptoms(self, site):
        factories.LimitFactory()
        hold_limit(site, "limit bank", running_for(4 * MINUTE))
        assert tree_of(site) == []

        blocked("limit bank")

        assert tree_of(site) == [("long_running", ["blocked"])]

    def test_explains_a_queue_whose_slots_it_fills(self, site):
        site.execute("UPDATE job_workers SET concurrency = 1")
        running_for()
        factories.pending_job(scheduled_at=ago())

        assert tree_of(site) == [("long_running", ["late_queue"])]

    def test_of_an_unresponsive_worker_is_not_hung(self, site):
        factories.JobWorkerFactory(worker_id="gone:1:a", heartbeat_at=ago())
        running_for(worker="gone:1:a")

        assert tree_of(site) == [("unresponsive_worker", [])]

    def test_heads_a_long_chain(self, site):
        hung = running_for()
        site.execute(
            "INSERT INTO jobs_active (id, epoch, created_at, scheduled_at, status, job_name, "
            "held_by) SELECT n + 1, 1, now(), %s, 'blocked', 'x', 'job ' || n "
            "FROM generate_series(%s::bigint, %s) AS n",
            [ago(), hung.pk, hung.pk + 399],
        )

        ((chain,),) = (problem.consequences for problem in problems_of(site))

        assert (chain.job_id, "400" in chain.text) == (hung.pk, True)


class TestFailingJobs:
    def test_name_the_error_and_the_release_but_keep_the_message_apart(self, site):
        failing(attempts=3)

        (problem,) = problems_of(site)

        assert (problem.kind, problem.message) == ("failing", "secret")
        assert "KeyError" in problem.text
        assert "2.0" in problem.detail
        assert "secret" not in json.dumps(health_of(site).as_dict())

    def test_are_retried_by_the_stated_command(self, site):
        failing(attempts=3)
        (problem,) = problems_of(site)

        call_command(*problem.detail.partition("manage.py ")[2].split())

        assert ActiveJob.objects.get().scheduled_at <= factories.server_now()

    def test_are_a_problem_only_while_none_succeeds(self, site):
        for _ in range(5):
            failing(attempts=1, since=2 * MINUTE)
        assert tree_of(site) == [("failing", [])]

        took(SECOND, finished=timedelta(0))

        assert tree_of(site) == []

    def test_that_were_redriven_start_afresh(self, site):
        failing(attempts=3, generation=1)

        assert tree_of(site) == []

    def test_stay_one_problem_when_they_die(self, site):
        failing(attempts=3)
        (before,) = problems_of(site)

        factories.dead_job(fingerprint="f")

        (after,) = problems_of(site)
        assert (after.key, after.kind, "2.0" in after.detail) == (before.key, "dead_jobs", True)

    def test_can_be_muted_which_hides_nothing_behind_them(self, site):
        line_up(site, "group 0/g", failing(attempts=3), blocked("group 0/g"))
        assert tree_of(site) == [("failing", ["blocked"])]

        mute(None, "f")

        assert tree_of(site) == [("blocked", [])]
        assert "error:tests.noop:f" in health_of(site).ongoing

    def test_are_a_symptom_of_their_open_breaker(self, site):
        factories.BreakerFactory()
        factories.BreakerFactory(name='bank/"a.com"', keyed_by="bank", job_names=[], state="open")
        failing(attempts=3)
        blocked('breaker bank/"a.com"')

        (problem,) = problems_of(site)

        assert tree_of(site) == [("breaker", ["failing"])]
        assert (problem.key, problem.private) == ("breaker:bank", ("(a.com)",))
        assert "KeyError" in problem.detail


def test_a_mute_from_before_digits_counted_still_applies(site):
    def fingerprint(name):
        return fingerprint_error(type(name, (Exception,), {})())

    first, second, stored = map(fingerprint, ("Http404", "Http503", "HttpN"))
    factories.dead_job(fingerprint=first)
    factories.dead_job(fingerprint=second)
    mute(None, first)
    assert [problem.name for problem in problems_of(site)] == [second]

    mute(None, stored)
    assert problems_of(site) == []

    unmute(None, first)
    assert len(problems_of(site)) == 2


class TestDependents:
    def test_are_on_time_while_their_parents_are(self, site):
        took(HOUR)
        busy, planned = old_batch(), old_batch()
        failing(attempts=1, batch_id=busy.pk)
        factories.completed_job(batch_id=busy.pk, job_name="other")
        factories.scheduled_job(batch_id=planned.pk)
        parents = [factories.scheduled_job(), running_for(), failing(attempts=1, since=SECOND)]
        for gate in (f"batch {busy.pk}", f"batch {planned.pk}", *(f"job {j.pk}" for j in parents)):
            blocked(gate)

        assert tree_of(site) == []

    def test_of_a_batch_that_keeps_snoozing(self, site):
        batch = old_batch()
        factories.waiting_job("retryable", due_in=HOUR, started_at=ago(), batch_id=batch.pk)
        blocked(f"batch {batch.pk}")

        assert tree_of(site) == [("stalled_batch", ["blocked"])]

    @pytest.mark.parametrize("is_batch", [True, False])
    def test_that_were_cancelled_are_a_consequence_of_the_dead_job(self, site, is_batch):
        batch = old_batch()
        dead = factories.dead_job(fingerprint="f", batch_id=batch.pk if is_batch else None)
        job = cancelled_by(f"batch {batch.pk}" if is_batch else f"job {dead.pk}")
        migrate_old_rows()

        assert tree_of(site) == [("dead_jobs", ["cancelled_dependents"])]
        assert f"#{job.pk}" in str(problems_of(site)[0])
        mute(None, "f")
        assert tree_of(site) == []


class TestASchedule:
    @pytest.mark.parametrize(("skips", "is_problem"), [(2, False), (3, True)])
    def test_that_is_skipped_repeatedly(self, site, skips, is_problem):
        took(HOUR)
        skipped_schedule(site, running_for(), skips=skips)

        assert tree_of(site) == [("skipped_schedule", [])] * is_problem

    def test_of_each_tenant_is_part_of_one_problem(self, site):
        took(HOUR)
        for _ in range(2):
            skipped_schedule(site, running_for())

        assert tree_of(site) == [("skipped_schedule", ["skipped_schedule"])]
        assert "As a result" not in str(problems_of(site)[0])

    def test_whose_job_was_renamed(self, site):
        name = f"{noop.name}_old"
        factories.CronScheduleFactory(name="digest", job_name=name)

        (problem,) = problems_of(site)

        assert (problem.key, problem.name) == (f"job:{name}", "digest")
        assert "former_names" in problem.detail

    @pytest.mark.parametrize("owner", ["project", ""])
    def test_that_a_rollback_left_behind_needs_migrate(self, site, owner):
        factories.CronScheduleFactory(job_name=f"{noop.name}_new", owner=owner)

        assert ("migrate" in problems_of(site)[0].detail) is bool(owner)

    def test_of_another_code_base_is_fine_until_a_worker_refuses_its_job(self, site):
        factories.CronScheduleFactory(job_name="other.digest")
        assert tree_of(site) == []

        job = factories.waiting_job("retryable", due_in=MINUTE, job_name="other.digest")
        factories.JobAttemptFactory(
            job_id=job.pk,
            job_name=job.job_name,
            outcome="released",
            fingerprint=NEEDS_NEWER_CODE,
            error_class="django_pgjobs.exceptions.UnknownJob",
            error_message="No job.\nCheck that its app is installed. Known: send_sms.",
        )

        (problem,) = problems_of(site)
        assert tree_of(site) == [("unknown_job", ["unknown_job"])]
        assert problem.subject == "schedule"
        for one in (problem, *problem.consequences):
            assert "pgjobs_move --job other.digest" in one.detail
            assert "send_sms" not in one.detail


def test_missing_maintenance_comes_before_its_effects(connection):
    factories.CronScheduleFactory(active_since=ago())
    factories.BreakerFactory(state="open", retry_at=ago())
    factories.scheduled_job(due_in=-MINUTE)
    factories.completed_job()

    (problem,) = health_of(connection).problems

    assert (problem.key, problem.is_error) == ("maintenance", True)
    assert len(problem.consequences) == 4


def test_problems_that_cause_each_other_are_not_lost():
    causes = {"a": "b", "b": "c", "c": "b"}

    (root,) = fold_symptoms(Problem(key, key=key, cause=cause) for key, cause in causes.items())

    assert (root.key, len(root.consequences)) == ("b", 2)
