"""Reads that are executed together answer as each would alone."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connections
from django.db.models import F, Q

from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.store.bundles import Bundle
from django_pgjobs.store.monitoring.state import count_pending, list_caps, list_dead_jobs
from tests import factories

pytestmark = pytest.mark.django_db


def test_one_statement_answers_all(django_assert_num_queries):
    jobs = [factories.pending_job(payload={"n": n}, job_name="100 %s") for n in range(3)]
    bundle = Bundle()

    with django_assert_num_queries(1):
        two, many = bundle.add(count_pending, limit=2), bundle.add(count_pending, limit=9)
        newest = bundle.rows(ActiveJob.objects.filter(job_name__contains="%s").order_by("-pk"))
        nobody = bundle.first(CompletedJob.objects.all())
        oldest = bundle.first(ActiveJob.objects.order_by("pk"))

        assert (two(), many(), nobody(), oldest()) == (2, 3, None, jobs[0])
        assert [job.payload for job in newest()] == [{"n": 2}, {"n": 1}, {"n": 0}]


def test_instances_have_their_annotations_and_not_what_is_deferred():
    factories.pending_job(tenant_id=7)
    rows = ActiveJob.objects.defer("payload").annotate(twice=2 * F("tenant_id"))

    job = Bundle().first(rows)()

    assert (job.twice, job.get_deferred_fields()) == (14, {"payload"})
    assert job.created_at == rows.get().created_at


def test_reads_that_can_find_nothing_are_not_sent(django_assert_num_queries):
    bundle = Bundle()

    with django_assert_num_queries(0):
        assert bundle.rows(ActiveJob.objects.filter(pk__in=[]))() == []
        assert bundle.add(list_caps, [])() == []


def test_what_is_added_later_is_read_later():
    bundle = Bundle(connections["default"])
    before = bundle.add(count_pending, limit=9)
    assert before() == 0

    factories.pending_job()

    assert (bundle.add(count_pending, limit=9)(), before()) == (1, 0)


@pytest.mark.parametrize("mode", ["force_generic_plan", "force_custom_plan"])
def test_a_prepared_statement_does_not_keep_the_time_of_its_plan(connect, mode):
    connection = connect(prepare_threshold=0, options=f"-c plan_cache_mode={mode}")

    def dead(within):
        return list_dead_jobs(connection, within=within, most=9, limit=9)

    assert dead(timedelta(0)) == []
    factories.dead_job()
    connection.execute("UPDATE jobs_completed SET completed_at = now()")

    assert dead(timedelta(0)) == []
    assert dead(timedelta(hours=1)) != []


@pytest.mark.parametrize("how", ["all", "distinct"])
def test_rows_are_counted_once_for_several_conditions(how):
    factories.pending_jobs(2)
    factories.scheduled_job()
    rows = getattr(ActiveJob.objects, how)()[:9]

    assert Bundle().counts(rows, [Q(status="pending"), Q(status="failed")])() == [3, 2, 0]
