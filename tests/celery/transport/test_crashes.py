"""What Celery 5.7 decides after the death of a child process holds for the job, in each worker."""

from __future__ import annotations

from collections import Counter

import celery
import pytest
from celery.exceptions import WorkerLostError

from django_pgjobs.models import CompletedJob
from tests.celery.transport.workers import configure, error_of, events, start

from . import tasks

__all__ = ["events", "start"]

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(celery.VERSION < (5, 7), reason="Older versions only fail or requeue."),
]

LATE = {"task_acks_late": True, "task_reject_on_worker_lost": True}


@pytest.fixture(params=["celery", "pgjobs_worker"])
def run_all(request, processes, start, events):
    """Return a function that runs the sent tasks, and counts what they have noted."""

    def run_all(**conf):
        imports = [f"{__package__}.crashing"]
        configure(processes, imports=imports, worker_concurrency=2, worker_lost_wait=0.1, **conf)
        if request.param == "celery":
            start()
        else:
            processes.worker("--queues=celery")
        processes.wait_until_empty()
        return Counter(name for _, name in events())

    return run_all


def call(name, *args, **kwargs):
    return tasks.app.signature(f"shop.{name}", args, kwargs)


def jobs_of(result):
    jobs = CompletedJob.objects.filter(meta__celery=result.id)
    return [(job.status, job.tenant_id) for job in jobs]


@pytest.mark.parametrize(
    "conf", [{}, pytest.param(LATE, marks=pytest.mark.exhaustive)], ids=["early", "late"]
)
def test_a_task_that_is_retried_or_has_succeeded_leaves_no_dead_job(processes, run_all, conf):
    retried = call("export", "retried", 1).apply_async(link_error=tasks.on_error.s())
    hopeless = call("export", "hopeless", 9).apply_async(link_error=tasks.on_error.s())
    charged = call("charge", "charged").apply_async(link=tasks.add.s(1))
    processes.connection.execute("UPDATE jobs_active SET tenant_id = 7")

    runs = run_all(**conf)

    assert (error_of(retried), runs["retried"], jobs_of(retried)) == (1, 2, [("completed", 7)])
    assert isinstance(error_of(hopeless), WorkerLostError)
    assert (runs["hopeless"], runs["errback"], jobs_of(hopeless)) == (2, 1, [("dead", 7)])
    assert (runs["charged"], runs["add"], jobs_of(charged)) == (1, 1, [("completed", 7)])


@pytest.mark.exhaustive
def test_unfinished_work_still_runs_after_a_crash(app, run_all):
    call("charge", "unfinished", is_cut_short=True).delay()
    call("charge", "retrying", retries=True).delay()
    total = celery.chord([call("charge", "member")], tasks.total.s(), app=app).delay()

    runs = run_all(**LATE)

    assert (runs["unfinished"], runs["retrying"], runs["member"]) == (2, 2, 2)
    assert error_of(total) == 1
    assert not CompletedJob.objects.exclude(status="completed").exists()


@pytest.mark.exhaustive
def test_a_shutdown_does_not_requeue_a_task_that_celery_has_failed(processes, events):
    configure(processes, imports=[f"{__package__}.crashing"], worker_concurrency=1)
    result = call("stop_all").delay()

    processes.worker("--queues=celery").wait()

    assert (result.state, jobs_of(result)) == ("FAILURE", [("dead", 0)])
