"""A maintainer on a simulated clock, and one case for each kind of work that must wake it."""

from __future__ import annotations

from collections import Counter
from contextlib import contextmanager
from datetime import timedelta
from random import Random

import pytest
from django.db import connections

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.maintenance import maintainer, quotas
from django_pgjobs.store import execute
from django_pgjobs.store.maintenance.upkeep import find_maintenance_work
from django_pgjobs.store.sql import statement
from django_pgjobs.store.steps.messages import insert_message
from tests import factories
from tests.fixtures.workers import wait_until

HOUR = timedelta(hours=1)


def sql(query, *params):
    with connections[get_settings().database].cursor() as cursor:
        cursor.execute(query, params)


class Ticks:
    """Runs a maintainer's loop without its sleeps, and counts its statements."""

    def __init__(self):
        self.maintainer = maintainer.Maintainer.from_settings(get_settings(), Registry())
        self.maintainer._random = Random(1)
        self.session = self.maintainer._session
        self.now = 1_000.0
        self.sent = Counter()
        # The reindexer has its own thread and connection.
        self.keep({one.name for one in self.maintainer._services} - {"reindexer", "partitioner"})

    def keep(self, names):
        self.maintainer._services = [one for one in self.maintainer._services if one.name in names]

    def record(self, name):
        self.sent[name.partition("/")[2]] += 1
        return statement(name)

    def run(self, seconds):
        """Let time pass, and return the statements that were sent."""
        # The server would publish its statistics within seconds of real time.
        sql("SELECT pg_stat_force_next_flush()")
        self.sent, end = Counter(), self.now + seconds
        while (pause := self.maintainer._run_pass()) <= end - self.now:
            self.now += pause
        self.now = end
        return self.sent.copy()

    def fall_asleep(self, name):
        """Run only this service, until it sleeps although its interval is over."""
        self.keep({name})
        (service,) = self.maintainer._services

        def is_asleep():
            self.session.connection.execute("SELECT pg_stat_force_next_flush()")
            sent = self.run(1 + 1.1 * service.interval.total_seconds())
            return sent.keys() <= {"find_maintenance_work", "take_leadership"}

        wait_until(is_asleep, f"{name} sleeps")

    def sleepers(self):
        return {name for name, _, _ in find_maintenance_work(self.session.connection)}


@contextmanager
def ticking():
    ticks = Ticks()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(maintainer, "monotonic", lambda: ticks.now)
        patch.setattr(quotas, "monotonic", lambda: ticks.now)
        patch.setattr(execute, "statement", ticks.record)
        try:
            yield ticks
        finally:
            ticks.maintainer._resign()


def blocked(gate, **fields):
    return factories.pending_job(status="blocked", held_by=gate, **fields)


def watched_parent():
    parent = factories.scheduled_job()
    sql("UPDATE jobs_active SET batch_id = id WHERE id = %s", parent.id)
    return parent


def dependent_of(parent):
    job = blocked(f"job {parent.id}")
    sql(
        "INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants) "
        "VALUES (%s, %s, false, 'end')",
        job.id,
        parent.id,
    )
    return job


def waiter_of(parent):
    job = factories.waiting_job("retryable", due_in=HOUR, claims=1)
    sql(
        "INSERT INTO pgjobs_steps (job_id, tenant_id, started_at, awaited_id, position, claim, "
        "is_watched, name, kind) VALUES (%s, 0, now(), %s, 1, 1, true, 'w', 'job')",
        job.id,
        parent.id,
    )
    return job


def end_unrecorded(parent):
    sql("DELETE FROM jobs_active WHERE id = %s", parent.id)


def idle_worker(queue="default"):
    factories.JobWorkerFactory(
        channel="idle", queues=[queue], idle_queues=[queue], idle_since=factories.server_now()
    )


def paused_name():
    sql("INSERT INTO pgjobs_job_pauses (job_name, job_names) VALUES ('a', '{a}')")
    blocked("job-pause a")


def paused_queue():
    factories.PausedQueueFactory()
    factories.pending_job()


def later_schedule():
    factories.CronScheduleFactory(next_run_at=factories.server_now() + HOUR)


def send_message():
    insert_message(connections[get_settings().database], factories.scheduled_job().id, "m", "1")


def count_claims(claims):
    sql("SELECT nextval('jobs_fence') FROM generate_series(1, %s)", claims)


def keep_epoch():
    sql("INSERT INTO kept_epochs (epoch) SELECT last_value FROM jobs_epoch")


_END_PARENT = "DELETE FROM jobs_active WHERE status = 'scheduled'"
_END_PAUSE = "UPDATE queue_config SET paused_until = now()"
_CLAIM = "SELECT nextval('jobs_fence'), nextval('jobs_fence')"

#: By service and case: a state in which the service sleeps, and the change that must wake it.
WORK = {
    ("reaper", "running job"): (None, factories.running_job),
    ("pauses", "queue"): (paused_queue, _END_PAUSE),
    ("pauses", "job name"): (paused_name, "UPDATE pgjobs_job_pauses SET paused_until = now()"),
    ("pauses", "left blocked"): (paused_name, "DELETE FROM pgjobs_job_pauses"),
    ("stager", "due job"): (factories.failed_job, "UPDATE jobs_active SET scheduled_at = now()"),
    ("stager", "end of a pause"): (paused_queue, _END_PAUSE),
    ("stager", "new queue"): (lambda: idle_worker("other"), factories.pending_job),
    ("stager", "new worker"): (factories.pending_job, lambda: idle_worker("other")),
    ("resumer", "message"): (None, send_message),
    ("waits", "lost wake-up"): (lambda: waiter_of(watched_parent()), _END_PARENT),
    ("breakers", "left blocked"): (None, lambda: blocked("breaker bank")),
    ("breakers", "declared"): (factories.BreakerFactory, "UPDATE breakers SET minimum = 9"),
    ("breakers", "open key"): (
        factories.BreakerFactory,
        lambda: factories.BreakerFactory(
            name="bank/1", keyed_by="bank", state="open", retry_at=factories.server_now()
        ),
    ),
    ("breakers", "failures"): (
        factories.BreakerFactory,
        "INSERT INTO outcome_counts VALUES ('breaker bank', now(), 'a', 0, 9)",
    ),
    ("gate changes", "record"): (None, "INSERT INTO pgjobs_gate_changes (gate) VALUES ('job 1')"),
    ("gate changes", "permit"): (None, "INSERT INTO job_seats VALUES ('limit bank', 1, 1, 1)"),
    ("gate changes", "limit"): (factories.LimitFactory, "UPDATE limits SET at_a_time = 2"),
    ("gate changes", "claim with a blocked job"): (lambda: blocked("limit bank"), _CLAIM),
    ("gate changes", "claim with a workflow"): (lambda: waiter_of(watched_parent()), _CLAIM),
    ("gates", "limit"): (None, lambda: blocked("limit bank")),
    ("gates", "group"): (None, lambda: blocked("group 0/a", group_key="a")),
    ("gates", "superseded"): (None, lambda: blocked("key superseded")),
    ("gates", "batch"): (None, lambda: blocked("batch 1")),
    ("gates", "parent"): (lambda: dependent_of(watched_parent()), _END_PARENT),
    ("gates", "rate"): (None, "INSERT INTO limit_uses VALUES ('limit bank', now(), 1, 1, now())"),
    ("scheduler", "new"): (None, factories.CronScheduleFactory),
    ("scheduler", "due"): (later_schedule, "UPDATE cron_schedules SET next_run_at = now()"),
    ("scheduler", "queued"): (later_schedule, "UPDATE cron_schedules SET queued_slot_at = now()"),
    ("children", "sweep"): (
        None,
        "INSERT INTO job_keys (tenant_id, job_name, idempotency_key, job_id, taken_at, "
        "expires_at) VALUES (0, 'pgjobs: sweep', 'a', 0, now(), now() + interval '1 year')",
    ),
    ("bulk actions", "new"): (
        None,
        "INSERT INTO bulk_acts (id, act, asked_by, reason, wanted, total, until_id) "
        "VALUES (1, 'cancel', 'anna', '', '{}', 0, 0)",
    ),
    ("quotas", "pending jobs"): (None, "INSERT INTO enqueue_quotas (max_pending_jobs) VALUES (1)"),
    ("quotas", "counts"): (None, "INSERT INTO enqueue_counts VALUES (1, now(), 1, 1)"),
    ("backlogs", "new"): (None, "INSERT INTO enqueue_quotas (max_backlog) VALUES (1)"),
    ("epochs", "many claims"): (None, lambda: count_claims(501)),
    ("epochs", "claim with a kept epoch"): (keep_epoch, _CLAIM),
    ("epochs", "restored running row"): (None, lambda: factories.running_job(epoch=77)),
    ("epochs", "restored row"): (None, lambda: factories.pending_job(epoch=77)),
    ("epochs", "pending"): (None, "SELECT setval('jobs_epoch', 9)"),
    ("epochs", "running"): (None, "SELECT setval('jobs_running_epoch', 9)"),
    ("epochs", "floor"): (None, "SELECT setval('jobs_waiting_floor', 9)"),
}

each_case = pytest.mark.parametrize("case", WORK, ids=": ".join)


def is_noticed(ticks, case):
    """Return whether the sleeping service runs within one tick of the change."""
    prepare, change = WORK[case]
    if prepare:
        prepare()
    ticks.fall_asleep(case[0])
    sql(change) if isinstance(change, str) else change()
    return bool(ticks.run(1).keys() - {"find_maintenance_work", "take_leadership"})
