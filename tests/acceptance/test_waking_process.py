"""Wake-ups of idle workers, by NOTIFY and by polling."""

from __future__ import annotations

import signal

import pytest
from django.db import transaction

from django_pgjobs import enqueue_many
from django_pgjobs.maintenance.stager import Stager
from django_pgjobs.store.claim.claiming import wake_idle_workers
from tests.acceptance.jobs import gated, quick, quick_apart, quick_pair
from tests.fixtures.workers import wait_until
from tests.own_server import insert_job
from tests.worker.claims import configure

pytestmark = pytest.mark.exhaustive

#: Their next poll would be in five minutes.
HARDLY_POLLS = {"POLL_INTERVAL": 300.0}

IS_IDLE = "SELECT %s = ANY (idle_queues) FROM job_workers"

BACKENDS = """
    SELECT pid FROM pg_stat_activity
    WHERE application_name LIKE %s AND datname = current_database()
"""


def test_a_bulk_insert_keeps_every_slot_of_every_worker_busy(processes, tmp_path):
    for _ in range(2):
        processes.worker("--concurrency", "4", durations=HARDLY_POLLS)
    processes.wait_for_sleepers(2)
    gate = tmp_path / "gate"

    enqueued = [job.id for job in enqueue_many([gated.prepare(gate=str(gate))] * 100)]

    wait_until(lambda: len(processes.events("start")) == 8, "all slots are busy")
    gate.touch()
    processes.wait_until_empty()
    processes.check_invariants(enqueued)


def test_a_worker_is_woken_only_for_what_it_has_room_for(processes, tmp_path):
    def is_idle_for(queue):
        return processes.value(IS_IDLE, queue)

    processes.worker("--concurrency", "1", durations=HARDLY_POLLS)
    # So it believes that jobs are quick, and would claim others behind any of them.
    enqueue_many([quick.prepare()] * 200)
    processes.wait_until_empty()
    processes.wait_for_sleepers(1)
    assert is_idle_for("default")
    gate = tmp_path / "gate"

    gated.enqueue(gate=str(gate))
    wait_until(lambda: not is_idle_for("default"), "its thread is taken")
    later = quick.enqueue()
    now = quick_apart.enqueue()

    # It has been woken for this one.
    processes.wait_for_status(now.id, "completed")
    assert not is_idle_for("default")
    gate.touch()
    processes.wait_for_status(later.id, "completed")
    wait_until(lambda: is_idle_for("default"), "it is idle again")


@pytest.mark.slow
def test_a_worker_finds_its_jobs_without_a_notification(processes):
    """As when the notification got lost, or was never sent."""
    processes.worker()
    processes.wait_for_sleepers(1)

    job_id = insert_job(processes.connection, quick)

    processes.wait_for_status(job_id, "completed")


def test_a_worker_with_many_queues_finds_jobs_with_and_without_a_notification(processes):
    queues = ",".join([*(f"q{number}" for number in range(1_000)), "default"])
    processes.worker("--queues", queues, durations=HARDLY_POLLS)
    processes.wait_for_sleepers(1)

    unannounced = insert_job(processes.connection, quick)
    announced = quick.using(queue="q999").enqueue()

    processes.wait_for_status(announced.id, "completed")
    processes.wait_for_status(unannounced, "completed")


def test_a_worker_that_does_not_listen_finds_its_jobs(processes):
    processes.environment["PGJOBS_TEST_SETTINGS"] = '{"LISTEN": false}'
    processes.worker()

    job = quick.enqueue()

    processes.wait_for_status(job.id, "completed")
    assert processes.connection.execute(BACKENDS, ["pgjobs claim %"]).fetchall() != []
    assert processes.connection.execute(BACKENDS, ["pgjobs listen %"]).fetchall() == []


@pytest.mark.slow
def test_an_idle_worker_recovers_when_its_backends_are_terminated(processes):
    worker = processes.worker(durations=HARDLY_POLLS)
    processes.wait_for_sleepers(1)
    before = processes.connection.execute(BACKENDS, [f"%:{worker.pid}:%"]).fetchall()

    terminate = "SELECT pg_terminate_backend(pid) FROM unnest(%s::integer[]) AS pid"
    processes.connection.execute(terminate, [[pid for (pid,) in before]])
    job = quick.enqueue()

    processes.wait_for_status(job.id, "completed")
    assert len(before) > 2
    assert worker.popen.poll() is None
    assert processes.events("end")[0].pid == worker.pid


@pytest.mark.slow
@pytest.mark.parametrize("workers", [pytest.param(1, marks=pytest.mark.exhaustive), 2])
def test_a_tenant_at_its_cap_continues_when_an_attempt_ends(processes, workers):
    configure(processes.connection, 7, cap=2)
    for _ in range(workers):
        processes.worker(durations=HARDLY_POLLS)
    processes.wait_for_sleepers(workers)

    jobs = enqueue_many([quick.using(tenant=7).prepare()] * 30)

    processes.wait_until_empty()
    processes.check_invariants([job.id for job in jobs])


@pytest.mark.slow
@pytest.mark.parametrize("workers", [pytest.param(1, marks=pytest.mark.exhaustive), 2])
def test_blocked_jobs_continue_when_an_attempt_ends(processes, workers):
    for _ in range(workers):
        processes.worker(durations=HARDLY_POLLS)
    processes.wait_for_sleepers(workers)

    jobs = enqueue_many([quick_pair.prepare(), quick.using(group="g").prepare()] * 15)

    processes.wait_until_empty()
    processes.check_invariants([job.id for job in jobs])


def test_a_worker_passes_a_capped_slot_to_one_that_serves_another_queue(processes, tmp_path):
    configure(processes.connection, 7, cap=1)
    for queue in ("default", "other"):
        processes.worker("--queues", queue, durations=HARDLY_POLLS)
    processes.wait_for_sleepers(2)
    gate = tmp_path / "gate"
    first = gated.using(tenant=7).enqueue(gate=str(gate))
    processes.wait_for_start(first.id)
    second = quick.using(tenant=7, queue="other").enqueue()
    processes.wait_for_sleepers(2)

    gate.touch()

    processes.wait_for_status(second.id, "completed")


def test_a_blocked_job_leaves_its_capped_slot_to_another_worker(processes, tmp_path):
    configure(processes.connection, 7, cap=1)
    for queue in ("a", "b"):
        processes.worker("--queues", queue, durations=HARDLY_POLLS)
    in_order = {"tenant": 7, "group": "account"}
    first = gated.using(queue="a", **in_order).enqueue(gate=str(tmp_path / "gate"))
    processes.wait_for_start(first.id)
    *_, last = enqueue_many(quick.using(queue=queue, **in_order).prepare() for queue in "ba" * 20)
    processes.wait_for_sleepers(2)

    (tmp_path / "gate").touch()

    processes.wait_for_status(last.id, "completed")


def test_a_backlog_under_a_cap_leaves_a_slot_to_the_worker_of_another_queue(processes):
    configure(processes.connection, 7, cap=1)
    for queue in ("default", "other"):
        processes.worker("--queues", queue, durations=HARDLY_POLLS)
    processes.wait_for_sleepers(2)
    first, *_, last = enqueue_many([quick.using(tenant=7).prepare()] * 10_000)
    processes.wait_for_status(first.id, "completed")

    urgent = quick.using(tenant=7, queue="other").enqueue()

    processes.wait_for_status(urgent.id, "completed")
    assert last.status == "pending"


def test_a_worker_that_is_full_wakes_the_next(processes, tmp_path):
    for _ in range(3):
        processes.worker("--concurrency", "1", durations=HARDLY_POLLS)
    processes.wait_for_sleepers(3)
    gate = tmp_path / "gate"
    for _ in range(3):
        insert_job(processes.connection, gated, gate=str(gate))

    wake_idle_workers(processes.connection, ["default"], count=1)

    wait_until(lambda: len(processes.events("start")) == 3, "each worker has a job")
    gate.touch()
    processes.wait_until_empty()


def test_a_worker_that_is_woken_too_late_wakes_another(processes, tmp_path):
    first = processes.worker("--concurrency", "1", durations=HARDLY_POLLS)
    processes.wait_for_sleepers(1)
    gate = tmp_path / "gate"

    with transaction.atomic():
        # It is idle now, and will be busy when this commits.
        job = quick.enqueue()
        insert_job(processes.connection, gated, gate=str(gate))
        wake_idle_workers(processes.connection, ["default"], count=1)
        wait_until(lambda: not processes.value(IS_IDLE, "default"), "it is busy")
        processes.worker("--concurrency", "1", durations=HARDLY_POLLS)
        # The first has free slots in its other pool.
        processes.wait_for_sleepers(2)

    assert processes.wait_for_start(job.id) != first.pid
    gate.touch()
    processes.wait_until_empty()


def test_a_worker_that_drains_is_not_woken(processes, tmp_path):
    worker = processes.worker(durations=HARDLY_POLLS)
    processes.wait_for_sleepers(1)
    gate = tmp_path / "gate"
    processes.wait_for_start(gated.enqueue(gate=str(gate)).id)

    worker.send(signal.SIGTERM)

    query = "SELECT idle_queues FROM job_workers"
    wait_until(lambda: processes.value(query) == [], "nobody takes it for idle")
    gate.touch()
    assert worker.wait() == 0


def test_maintenance_wakes_a_worker_after_a_missed_notification(processes):
    processes.worker(durations=HARDLY_POLLS)
    processes.maintenance()
    processes.wait_for_sleepers(1)

    job_id = insert_job(processes.connection, quick)

    processes.wait_for_status(job_id, "completed")


def test_maintenance_wakes_a_worker_for_jobs_that_another_has_requeued(processes, tmp_path):
    leaving = processes.worker(durations={**HARDLY_POLLS, "SHUTDOWN_TIMEOUT": 0.0})
    processes.wait_for_sleepers(1)
    gate = tmp_path / "gate"
    job = gated.enqueue(gate=str(gate))
    processes.wait_for_start(job.id)
    processes.worker(durations=HARDLY_POLLS)
    processes.wait_for_sleepers(2)
    leaving.send(signal.SIGTERM)
    leaving.wait()

    Stager().run_once(processes.connection, batch_size=10)

    processes.wait_for_start(job.id, claim=2)
    gate.touch()
    processes.wait_until_empty()


def test_maintenance_wakes_a_worker_for_a_queue_that_no_job_declares(processes):
    processes.worker(durations=HARDLY_POLLS)
    processes.wait_for_sleepers(1)
    job = quick.using(queue="unheard-of").enqueue()

    Stager().run_once(processes.connection, batch_size=10)

    processes.wait_for_status(job.id, "completed")
