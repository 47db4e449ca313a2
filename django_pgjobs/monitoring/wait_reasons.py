"""Reasons: the pauses, caps and missing workers that keep jobs from starting, and their wording.

The ``explain_…`` functions turn the state of a queue, job name, tenant or limit into a ``Reason``,
and ``Obstacle`` words it. ``pgjobs_why``, the health check and the admin all display those, so
they give the same facts and the same advice.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from enum import Enum
from typing import Any, NamedTuple, TypeAlias

from django.utils.translation import gettext_noop

from ..conf import get_connection, get_settings
from ..models.jobs import BaseJob
from ..operations.access.actors import display_actor_name
from ..store.monitoring.jobs import TenantCap, list_caps
from ..store.monitoring.queues import QueueState, read_queues
from ..store.monitoring.stuck import LimitRule
from ..store.operations.pauses import JobPauseState, read_job_pauses
from ..utils.translation import gettext as _
from .durations import duration
from .status.problems import count_jobs, tenant_label
from .status.remedies import Action, Remedy, remedy

Pause: TypeAlias = QueueState | JobPauseState


class _Wording(NamedTuple):
    """What is in the way, what to do about it, and a ``label`` for the list of pending jobs."""

    text: str
    advice: str
    action: Action | None = None
    label: str = ""


class Obstacle(Enum):
    """The type of a reason. Its value is its wording."""

    PAUSED_QUEUE = _Wording(
        gettext_noop("Queue %(queue)s is paused."),
        gettext_noop(
            "Resume the queue when it is safe to run its jobs: `manage.py pgjobs_resume %(queue)s`"
        ),
        Action.RESUME_QUEUE,
        label=gettext_noop("its queue is paused"),
    )
    PAUSED_JOB = _Wording(
        gettext_noop("%(job)s is paused."),
        gettext_noop("When it is safe to run its jobs: `manage.py pgjobs_resume --job %(job)s`"),
        Action.RESUME_JOBS,
        label=gettext_noop("its job name is paused"),
    )
    UNSERVED_QUEUE = _Wording(
        gettext_noop("Queue '%(queue)s' has no workers."),
        gettext_noop("Start one: `manage.py pgjobs_worker --queues %(queue)s`"),
        label=gettext_noop("no worker serves its queue"),
    )
    DRAINING_WORKERS = _Wording(
        gettext_noop("All workers for queue '%(queue)s' are draining."),
        gettext_noop("Stop draining one of them, or start another worker."),
        label=gettext_noop("its workers are draining"),
    )
    TENANT_MOVE = _Wording(
        gettext_noop("Tenant %(tenant)s is on hold for a move between shards."),
        # Don't suggest resuming it: the jobs would run while their data is being moved.
        gettext_noop("Finish the move with `manage.py pgjobs_move_tenant`."),
        label=gettext_noop("its tenant is being moved"),
    )
    PAUSED_TENANT = _Wording(
        gettext_noop("Tenant %(tenant)s is paused."),
        gettext_noop("Resume the tenant in the admin, under Tenants."),
        Action.RESUME_TENANT,
        label=gettext_noop("its tenant is paused"),
    )
    CAPPED_TENANT = _Wording(
        gettext_noop("Tenant %(tenant)s is at its concurrency cap of %(max_concurrent_jobs)d."),
        gettext_noop(
            "To run more of their jobs at once, raise the cap in the admin, under Tenants."
        ),
        Action.CHANGE_CAP,
        label=gettext_noop("its tenant has reached its concurrency cap"),
    )
    PAUSED_LIMIT = _Wording(
        gettext_noop("The limit is set to 0, so no jobs can run."),
        gettext_noop("When it is safe to run its jobs, resume it in the admin, under Limits."),
        Action.RESUME_LIMIT,
    )
    PAUSED_KEY = _Wording(
        gettext_noop("The limit is paused for this job's tenant or key."),
        gettext_noop(
            "Resume it on the admin's overview, or raise or remove that override under Limits."
        ),
    )


@dataclass(frozen=True, slots=True)
class Reason:
    """Why some jobs can't start.

    Attributes:
        subject: what it applies to. These are the placeholders of its wording, and the arguments
            of its action.
        state: the pause or cap that has further facts.
    """

    obstacle: Obstacle
    subject: Mapping[str, Any]
    state: Pause | TenantCap | None = None

    @property
    def label(self) -> str:
        """A few words for the row of a pending job."""
        return _(self.obstacle.value.label)

    @property
    def text(self) -> str:
        """What is in the way, in one sentence."""
        values = dict(self.subject)
        if "tenant" in values:
            values["tenant"] = tenant_label(values["tenant"])
        return _(self.obstacle.value.text) % values

    @property
    def remedy(self) -> Remedy:
        """What to do about it."""
        wording = self.obstacle.value
        return remedy(_(wording.advice), **self.subject).applied_by(wording.action, **self.subject)

    def facts(self, *, is_limited: bool = False) -> list[str]:
        """Return the sentences that follow ``text``.

        A user who ``is_limited`` to some tenants is told only how long a pause has lasted.
        """
        state = self.state
        if state is None:
            return []
        if isinstance(state, TenantCap):
            return [_("It has %(jobs)s running.") % {"jobs": count_jobs(state.running)}]
        time = duration(state.paused_for or timedelta(0))
        if is_limited or not state.paused_by:
            facts = [_("Paused %(time)s ago.") % {"time": time}]
        else:
            actor = display_actor_name(state.paused_by)
            facts = [_("Paused by %(actor)s %(time)s ago.") % {"actor": actor, "time": time}]
        if state.pause_reason and not is_limited:
            facts.append(f"“{state.pause_reason}”")
        if state.resumes_in is not None and not is_limited:
            facts.append(_("It ends in %(time)s.") % {"time": duration(state.resumes_in)})
        return facts

    def as_text(self, *, is_limited: bool = False) -> str:
        """Return the text, the facts and the remedy as one paragraph."""
        sentences = [self.text, *self.facts(is_limited=is_limited)]
        # A paused job name is a gate, and no gate's remedy is for a limited user.
        if not (is_limited and self.obstacle is Obstacle.PAUSED_JOB):
            sentences.append(str(self.remedy))
        return " ".join(sentences)


def read_reasons(jobs: Sequence[BaseJob]) -> dict[int, list[Reason]]:
    """Return what keeps workers from starting each job, by id, in a fixed number of queries."""
    if not jobs:
        return {}
    connection = get_connection()
    # The number of pending jobs isn't needed, so stop counting at one.
    states = read_queues(connection, limit=1, unresponsive_after=get_settings().unresponsive_after)
    queues = {queue.queue_name: queue for queue in states}
    caps = {cap.tenant_id: cap for cap in list_caps(connection, {job.tenant_id for job in jobs})}
    pauses = {name: pause for pause in read_job_pauses(connection) for name in pause.job_names}
    return {
        job.pk: _find_reasons(
            queues.get(job.queue_name, QueueState(job.queue_name)),
            caps.get(job.tenant_id),
            pauses.get(job.job_name),
        )
        for job in jobs
    }


def _find_reasons(
    queue: QueueState, cap: TenantCap | None, pause: JobPauseState | None
) -> list[Reason]:
    """Return a job's reasons, from the state of its queue, its tenant and its name."""
    reasons = []
    if queue.is_paused:
        reasons.append(explain_pause(queue))
    if not queue.workers:
        obstacle = Obstacle.DRAINING_WORKERS if queue.draining else Obstacle.UNSERVED_QUEUE
        reasons.append(Reason(obstacle, {"queue": queue.queue_name}))
    if cap and (cap.is_held or cap.running >= cap.cap):
        reasons.append(explain_cap(cap))
    if pause:
        reasons.append(explain_pause(pause))
    return reasons


def explain_pause(pause: Pause) -> Reason:
    """Return the reason for a queue or a job name that is paused."""
    if isinstance(pause, QueueState):
        return Reason(Obstacle.PAUSED_QUEUE, {"queue": pause.queue_name}, pause)
    return Reason(Obstacle.PAUSED_JOB, {"job": pause.job_name}, pause)


def explain_cap(cap: TenantCap) -> Reason:
    """Return the reason for a tenant that has reached its cap. A move or a pause sets it to 0."""
    subject = {"tenant": cap.tenant_id}
    if cap.is_held:
        return Reason(Obstacle.TENANT_MOVE, subject)
    if cap.cap == 0:
        return Reason(Obstacle.PAUSED_TENANT, subject, cap)
    return Reason(Obstacle.CAPPED_TENANT, subject | {"max_concurrent_jobs": cap.cap}, cap)


def explain_limit_pause(limit: LimitRule) -> Reason | None:
    """Return the reason for a limit that lets no job start, or None for any other."""
    if not (limit.is_key_paused or limit.is_zero):
        return None
    obstacle = Obstacle.PAUSED_KEY if limit.is_key_paused else Obstacle.PAUSED_LIMIT
    return Reason(obstacle, {"name": limit.name})
