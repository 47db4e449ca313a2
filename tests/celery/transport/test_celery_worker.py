"""Tasks in Celery's own worker, which consumes them from our transport."""

from __future__ import annotations

import json
import os
import signal
from datetime import timedelta

import pytest
from celery import chord
from celery.exceptions import TaskRevokedError, TimeLimitExceeded, WorkerLostError
from celery.utils.nodenames import worker_direct
from kombu import Queue
from kombu.exceptions import ContentDisallowed

from django_pgjobs import operations
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt, JobWorker
from tests.app.jobs import noop
from tests.celery.transport.workers import configure, ended, error_of, events, hang, job_of, start
from tests.fixtures.workers import state_of, wait_until
from tests.tiers import sample

from . import tasks

__all__ = ["events", "start"]

pytestmark = pytest.mark.exhaustive


OTHER_POOLS = ("threads", "solo", "gevent", "eventlet")


def serves(queue):
    return any(queue in worker.queues for worker in JobWorker.objects.all())


@pytest.mark.slow
@pytest.mark.parametrize(
    "pool",
    ["prefork", *(pytest.param(one, marks=pytest.mark.exhaustive) for one in OTHER_POOLS)],
)
def test_jobs_end_as_their_tasks_do(app, processes, start, events, pool):
    worker = start("--pool", pool, "--concurrency=2", POLL_INTERVAL=3600)
    header = [tasks.count_down.s(2), tasks.replaced.s(), tasks.add.s(2, 2)]

    assert error_of(chord(header, tasks.add.s(["end"]), app=app).delay()) == ["done", 3, 4, "end"]

    failed = ended(tasks.fail.apply_async(link_error=tasks.on_error.s()))
    assert (failed.status, failed.error_class) == ("dead", "builtins.KeyError")
    assert "in fail" in JobAttempt.objects.get(job_id=failed.id).traceback
    assert ended(tasks.ignored.delay()).status == "completed"
    (member := tasks.ignored.s()).freeze()
    chord([member, tasks.add.s(1, 1)], tasks.total.s(), app=app).delay()
    assert ended(member).error_class.endswith("IgnoredInChord")
    assert ended(tasks.rejected.delay(requeue=False)).status == "dead"
    listed = JobWorker.objects.filter(worker_id__endswith=":celery", queues__contains="feeds")
    assert wait_until(listed.first, "it is listed").concurrency == (1 if pool == "solo" else 2)
    processes.wait_until_empty()
    worker.send(signal.SIGTERM)
    assert worker.wait() == 0
    assert len(events("errback")) == 1
    assert CompletedJob.objects.get(job_name="shop.count_down").claims >= 3
    assert not listed.exists()


@pytest.mark.parametrize("options", [(), ("-Q", "celery")])
def test_a_worker_that_chose_no_queues_names_those_that_it_leaves(processes, start, options):
    configure(processes, task_routes={tasks.add.name: {"queue": "outgoing"}})

    worker = start("--pool=solo", *options)

    assert ("serve: outgoing." in worker.output()) == (not options)


def test_the_stderr_of_a_program_follows_celerys_traceback(app, start):
    start("--pool=solo", f"--include={__package__}.converting")

    job = ended(app.send_task("shop.convert"))

    assert "bad page" not in job.error_message
    assert JobAttempt.objects.get(job_id=job.id).traceback.endswith("stderr: bad page")


def test_operators_overrule_what_a_message_says(app, processes, start, events):
    app.control.revoke("early")
    revoked = tasks.add.apply_async((1, 1), task_id="early")
    expired = tasks.add.apply_async((2, 2), expires=0.001)
    retrying = tasks.flaky.delay(1)
    start()

    assert (ended(revoked).status, ended(expired).status) == ("cancelled", "cancelled")
    wait_until(lambda: job_of(retrying).status == "retryable", "the retry waits in the queue")
    assert not events("add")

    operations.redrive([ended(revoked).id, ended(expired).id])
    operations.reschedule([job_of(retrying).id], delay=timedelta(0))

    processes.wait_until_empty()
    assert (len(events("add")), len(events("flaky"))) == (2, 2)


@pytest.mark.parametrize("pool", sample(["prefork", "gevent", "eventlet"]))
def test_running_tasks_are_stopped_and_reported_once(app, processes, start, events, pool):
    start("--pool", pool, TIMEOUT_GRACE=0.1)

    for stop in (
        lambda result: operations.cancel([job_of(result).id]),
        lambda result: operations.force_stop(job_of(result).id),
        lambda result: result.revoke(terminate=True),
        lambda result: app.control.revoke_by_stamped_headers({"kind": "hung"}, terminate=True),
    ):
        result, pid = hang(events)
        stop(result)
        assert isinstance(error_of(result), TaskRevokedError)
        assert ended(result).status == "cancelled"
        if pool == "prefork":
            wait_until(lambda pid=pid: not state_of(pid), "the child is gone")

    assert error_of(tasks.add.delay(1, 2)) == 3
    processes.wait_until_empty()
    assert len(events("errback")) == 4


def test_crashes_and_time_limits_end_the_job(processes, start, events, tmp_path):
    configure(processes, worker_lost_wait=0.1)
    hopeless = tasks.crash_late.delay(always=True)
    processes.connection.execute("UPDATE jobs_active SET attempt = 8, claims = 8")
    start("--concurrency=3", BACKOFF_CAP=0.1)
    only_late = tasks.gated_late.delay(str(tmp_path / "gate"))
    os.kill(wait_until(lambda: events("gated"), "the task starts")[0][0], signal.SIGKILL)
    crashed = tasks.crash.apply_async(link_error=tasks.on_error.s())
    late, slow = tasks.crash_late.delay(always=False), tasks.hard.apply_async(time_limit=0.2)

    assert isinstance(error_of(crashed), WorkerLostError)
    assert isinstance(error_of(slow), TimeLimitExceeded)
    assert error_of(late) == "redelivered"
    processes.wait_until_empty()
    assert [ended(one).status for one in (crashed, slow, late)] == ["dead", "dead", "completed"]
    assert (len(events("crash")), len(events("errback"))) == (1, 1)
    assert isinstance(error_of(hopeless), WorkerLostError)
    # Not its claims: one that meets a lock timeout is undone without running the task.
    assert ended(hopeless).attempt == 10
    assert len(events("hopeless")) == 2
    # As on a broker, acks_late alone doesn't cover the death of a child.
    assert isinstance(error_of(only_late), WorkerLostError)
    assert (ended(only_late).status, len(events("gated"))) == ("dead", 1)


@pytest.mark.slow
def test_a_killed_workers_tasks_are_settled_by_the_next(processes, start, events, tmp_path):
    worker = start("--pool=threads", "--concurrency=2", LEASE_DURATION=3)
    running, _ = hang(events)
    late = tasks.gated_late.delay(str(tmp_path / "gate"))
    wait_until(lambda: events("gated"), "the task starts")
    waiting = tasks.add.delay(1, 2)

    worker.kill()
    (tmp_path / "gate").touch()
    start("--pool=solo", LEASE_DURATION=3)

    assert isinstance(error_of(running), WorkerLostError)
    assert error_of(waiting) == 3
    assert ended(late).status == "completed"
    assert (len(events("hang")), len(events("gated"))) == (1, 2)


@pytest.mark.parametrize(("strategy", "order"), [("priority", "uuccaa"), ("sorted", "uuaacc")])
def test_queues_are_served_by_priority_and_then_in_order(processes, start, strategy, order):
    options = {"queue_order_strategy": strategy, "visibility_timeout": 60}
    configure(processes, broker_transport_options=options)
    sent = {
        tasks.add.apply_async((1, 2), queue=Queue(queue), priority=priority): queue
        for queue, priority in [("a", 9), ("c", 9), ("u", 0)] * 2
    }

    worker = start("--pool=solo", "--queues=c,a,u", PREFETCH=False)

    processes.wait_until_empty()
    log = worker.output()
    assert "".join(sent[one] for one in sorted(sent, key=lambda one: log.index(one.id))) == order
    assert "visibility_timeout" in log


def test_a_warm_shutdown_records_every_task_that_a_child_has(start, events, tmp_path):
    worker = start("--concurrency=2")
    wait_until(lambda: events("worker_process_init")[1:], "both children are ready")
    running = tasks.gated.delay(str(tmp_path / "gate"))
    ((busy, _),) = wait_until(lambda: events("gated"), "the task starts")
    (idle,) = {pid for pid, _ in events("worker_process_init")} - {busy}
    # Celery ignores the result of a task that its child accepts after the signal.
    os.kill(idle, signal.SIGSTOP)
    try:
        unaccepted, waiting = tasks.add.delay(1, 2), tasks.add.delay(3, 4)
        wait_until(lambda: unaccepted.id in worker.output(), "it is received")
        wait_until(lambda: tasks.app.control.ping(limit=1), "the worker has passed it on")
        worker.send(signal.SIGTERM)
        wait_until(lambda: not serves("celery"), "the shutdown begins")
    finally:
        os.kill(idle, signal.SIGCONT)
    (tmp_path / "gate").touch()

    assert worker.wait(120) == 0
    assert (ended(running).status, ended(unaccepted).status) == ("completed", "completed")
    assert job_of(waiting).attempt == 0


def test_what_cannot_run_now_waits_in_its_queue(app, processes, start):
    configure(processes, worker_direct=True)
    start("--pool=solo", "--hostname=one@here", "--queues=celery")
    first, second = tasks.limited.delay(), tasks.limited.delay()
    native = noop.using(queue="celery").enqueue()
    unknown = app.send_task("shop.renamed")
    unserved = tasks.add.apply_async((1, 1), queue="feeds")

    assert error_of(tasks.add.apply_async((1, 2), queue=worker_direct("one@here"))) == 3
    assert ended(first).status == "completed"
    processes.wait_for_status(job_of(second).id, "retryable")
    processes.wait_for_status(native.id, "retryable")
    processes.wait_for_status(job_of(unknown).id, "retryable")
    assert unknown.state == "PENDING"
    assert job_of(unserved).claims == 0

    app.control.add_consumer("feeds")
    app.control.cancel_consumer("celery")

    assert error_of(unserved) == 2
    wait_until(lambda: not serves("celery"), "the queue is no longer served")


def test_the_log_names_the_queues_and_no_encrypted_argument(settings, processes, start):
    keys = {"ENCRYPT": True, "ENCRYPTION_KEYS": ["A" * 43 + "="]}
    settings.PGJOBS = {**settings.PGJOBS, **keys}
    result = tasks.count_down.apply_async([987654322], retries=3, queue="mail")

    worker = start("--concurrency=1", "--queues=mail", **keys)

    assert "987654321" not in ended(result).error_message + worker.output()
    assert "serving queue: queue=mail" in worker.output()


def test_encrypted_messages_run_and_refused_ones_fail(settings, processes, start):
    keys = {"ENCRYPT": True, "ENCRYPTION_KEYS": ["A" * 43 + "="]}
    settings.PGJOBS = {**settings.PGJOBS, **keys}
    secret, refused = (
        tasks.add.delay("secret" * 1000, "!"),
        tasks.add.apply_async(serializer="pickle", args=(1, 2)),
    )
    assert "secret" not in json.dumps(job_of(secret).payload)

    start("--pool=solo", **keys)

    assert error_of(secret).endswith("secret!")
    assert isinstance(error_of(refused), ContentDisallowed)
    assert ended(refused).status == "dead"


def test_a_message_that_cannot_be_read_fails_only_its_job(start):
    damage = [
        lambda envelope: envelope.pop("properties"),
        lambda envelope: envelope["headers"].update(compression="application/x-gzip"),
        lambda envelope: envelope["headers"].update(timelimit=5),
        lambda envelope: envelope["headers"].pop("id"),
        lambda envelope: envelope["properties"].update(delivery_info=[]),
    ]
    unreadable = [tasks.add.delay(1, 1) for _ in damage]
    for job, spoil in zip(map(job_of, unreadable), damage, strict=True):
        spoil(envelope := json.loads(job.payload["envelope"]))
        payload = job.payload | {"envelope": json.dumps(envelope)}
        ActiveJob.objects.filter(id=job.id).update(payload=payload)
    compressed = tasks.add.apply_async((1, 2), compression="gzip")

    start()

    assert error_of(compressed) == 3
    assert [ended(result).status for result in unreadable] == ["dead"] * len(damage)
    assert all(isinstance(error_of(result), Exception) for result in unreadable)
