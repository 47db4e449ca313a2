"""One call of each operator action that is audited."""

from __future__ import annotations

from datetime import timedelta

from django_pgjobs import enqueue_batch
from django_pgjobs.models.steps import JobStep
from django_pgjobs.operations import actions, bulk
from django_pgjobs.operations.actions import (
    batches,
    breakers,
    cancellations,
    cloning,
    enqueueing,
    erasure,
    limit_keys,
    limits,
    moves,
    mutes,
    priorities,
    queues,
    reassignments,
    rescheduling,
    schedules,
    steps,
    tenant_caps,
    tenant_erasure,
    tenant_offboarding,
    workers,
)
from django_pgjobs.operations.filters import UnfinishedFilter, UnsuccessfulFilter
from django_pgjobs.states import JobStatus
from django_pgjobs.store.operations.administer import Cause
from tests import factories
from tests.app.jobs import noop
from tests.store import rows

ANY = UnfinishedFilter(all=True)
DEAD = UnsuccessfulFilter(all=True)


def run_jobs_of_unresponsive_worker(actor):
    """Act on a worker that was last seen two minutes ago."""
    long_ago = factories.server_now() - timedelta(minutes=2)
    worker = factories.JobWorkerFactory(heartbeat_at=long_ago)
    factories.running_job(worker=worker.pk, lease_expires_in=timedelta(seconds=20))
    workers.run_jobs_of(actor, worker.pk)


def redrive_from_step(actor):
    """Act on a dead job that has finished one step."""
    job, now = factories.dead_job(), factories.server_now()
    JobStep.objects.create(
        job_id=job.pk, tenant_id=0, name="pay", kind="step", position=1, claim=1, started_at=now
    )
    steps.redrive_from_step(actor, job.pk, "pay")


def replay_workflows(actor):
    """Act on a job that is suspended at a wait."""
    job = factories.waiting_job(JobStatus.RETRYABLE, due_in=timedelta(days=1), claims=1)
    rows.add_step(job.pk)
    rescheduling.replay_workflows(actor, [job.pk])


def running_batch():
    return enqueue_batch([noop.prepare()]).id


#: A call to every function that changes something on behalf of an actor.
ACTS = {
    "cancel": lambda who: actions.cancel(who, [factories.pending_job().pk]),
    "cancel_with_cause": lambda who: cancellations.cancel_with_cause(
        who, [factories.pending_job().pk], Cause(), reason=""
    ),
    "cancel_with_children": lambda who: cancellations.cancel_with_children(
        who, [factories.pending_job().pk]
    ),
    "cancel_matching": lambda who: factories.pending_job() and actions.cancel_matching(who, ANY),
    "iter_cancellations": lambda who: (
        factories.pending_job() and list(actions.iter_cancellations(who, ANY))
    ),
    "cancel_batch": lambda who: batches.cancel_batch(who, running_batch()),
    "begin_cancellation": lambda who: batches.begin_cancellation(who, running_batch(), reason=""),
    "force_stop": lambda who: actions.force_stop(who, factories.running_job().pk),
    "redrive": lambda who: actions.redrive(who, [factories.dead_job().pk]),
    "redrive_from_step": redrive_from_step,
    "send_message": lambda who: steps.send_message(who, factories.pending_job().pk, "decision"),
    "redrive_matching": lambda who: factories.dead_job() and actions.redrive_matching(who, DEAD),
    "iter_redrives": lambda who: factories.dead_job() and list(actions.iter_redrives(who, DEAD)),
    "purge": lambda who: actions.purge(who, [factories.dead_job().pk]),
    "iter_purges": lambda who: factories.dead_job() and list(actions.iter_purges(who, DEAD)),
    "erase": lambda who: (
        factories.dead_job(meta={"tags": ["anna"]})
        and erasure.erase(who, erasure.Person(tag="anna"))
    ),
    "reschedule": lambda who: rescheduling.reschedule(who, [factories.pending_job().pk]),
    "replay_workflows": replay_workflows,
    "prioritize": lambda who: priorities.prioritize(who, [factories.pending_job().pk], 5),
    "clone": lambda who: cloning.clone(who, factories.dead_job(payload={}).pk),
    "enqueue_job": lambda who: enqueueing.enqueue_job(who, "tests.noop", {}),
    "move": lambda who: moves.move(who, [factories.pending_job().pk], queue="other"),
    "iter_moves": lambda who: (
        factories.pending_job() and list(moves.iter_moves(who, ANY, queue="other"))
    ),
    "pause_job": lambda who: actions.pause_job(who, "tests.noop"),
    "resume_job": lambda who: (
        actions.pause_job(None, "tests.noop") and actions.resume_job(who, "tests.noop")
    ),
    "ask": lambda who: bulk.ask(who, "cancel", ANY, total=1),
    "stop": lambda who: bulk.stop(who, bulk.ask(None, "cancel", ANY, total=1).pk),
    "pause": lambda who: actions.pause(who, "email"),
    "change_job_pause": lambda who: (
        actions.pause_job(None, "tests.later")
        and queues.change_job_pause(who, "tests.later", until=None)
    ),
    "change_pause": lambda who: (
        factories.PausedQueueFactory(queue_name="later")
        and queues.change_pause(who, "later", until=None)
    ),
    "resume": lambda who: (
        factories.PausedQueueFactory(queue_name="bulk") and actions.resume(who, "bulk")
    ),
    "open_breaker": lambda who: factories.BreakerFactory() and actions.open_breaker(who, "bank"),
    "close_breaker": lambda who: (
        factories.BreakerFactory(name="mail") and actions.close_breaker(who, "mail")
    ),
    "probe_breaker": lambda who: (
        factories.BreakerFactory(name="erp", state="open", retry_at=factories.server_now())
        and breakers.probe_breaker(who, "erp")
    ),
    "override_key": lambda who: limit_keys.override_key(who, "bank", "7", "", concurrency=1),
    "change_tenant": lambda who: tenant_caps.change_tenant(who, 7, cap=1),
    "pause_tenant": lambda who: tenant_caps.pause_tenant(who, 8),
    "resume_tenant": lambda who: (
        tenant_caps.pause_tenant(None, 9) and tenant_caps.resume_tenant(who, 9)
    ),
    "offboard_tenant": lambda who: tenant_offboarding.offboard_tenant(
        who, factories.pending_job(tenant_id=10).tenant_id
    ),
    "erase_tenant": lambda who: tenant_erasure.erase_tenant(
        who, factories.dead_job(tenant_id=13).tenant_id
    ),
    "reassign": lambda who: reassignments.reassign(who, [factories.pending_job().pk], 11),
    "reassign_matching": lambda who: (
        factories.pending_job() and reassignments.reassign_matching(who, ANY, 12)
    ),
    "override_limit": lambda who: limits.override_limit(
        who, factories.LimitFactory().pk, "", concurrency=1
    ),
    "drain_worker": lambda who: workers.drain_worker(who, factories.JobWorkerFactory().pk),
    "resume_worker": lambda who: workers.resume_worker(
        who, factories.JobWorkerFactory(is_draining=True).pk
    ),
    "run_jobs_of": run_jobs_of_unresponsive_worker,
    "mute": lambda who: mutes.mute(who, "ab12"),
    "unmute": lambda who: mutes.mute(None, "ab12") or mutes.unmute(who, "ab12"),
    "pause_schedule": lambda who: schedules.pause_schedule(
        who, factories.CronScheduleFactory().pk
    ),
    "resume_schedule": lambda who: schedules.resume_schedule(
        who, factories.CronScheduleFactory(enabled=False).pk
    ),
    "run_schedule": lambda who: schedules.run_schedule(who, factories.CronScheduleFactory().pk),
    "configure_queue": lambda who: queues.configure_queue(
        who, "email", "change queue", "", priority_aging=60
    ),
    "set_target": lambda who: queues.set_target(who, "email", None),
    "delete_schedule": lambda who: schedules.delete_schedule(
        who, factories.CronScheduleFactory().name
    ),
    "put_schedule": lambda who: schedules.put_schedule(who, noop, name="ours", cron="@daily"),
}
