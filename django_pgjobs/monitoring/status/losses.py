"""Lost work: jobs that were cancelled although no one asked for that.

A job is lost in this sense if it expired, or if it was cancelled because a parent failed. That can
repeat along a chain of dependents, and the *source* is the job whose failure began the chain. A
problem's *key* is the string that identifies it, and its ``cause`` is the key of the problem that
explains it. ``known_keys`` are the keys of the problems that were already found.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from ...parsing.suggestions import nearest
from ...states import EXPIRED_FINGERPRINT
from ...store.execute import Executor
from ...store.gates.cancelled_batches import find_cancelled_batches
from ...store.monitoring import undone
from ...store.monitoring.queues import DEFAULT_TARGET_WAIT, QueueState
from ...utils.translation import gettext as _
from ...utils.translation import ngettext
from ..jobs.redrives import warn_of_order
from ..jobs.repairs import advice_on_recorded_failure
from .lateness import RECENT, limit_or_breaker_name
from .problems import (
    COUNT_AT_MOST,
    Kind,
    Problem,
    Subject,
    build_problem,
    format_job_count,
    problem_key,
)
from .remedies import Action, Remedy, remedy


@dataclass(frozen=True, slots=True)
class Losses:
    """The jobs that expired or were cancelled by their parents in the last day.

    Attributes:
        sources: by the id of a parent, the failure at the start of its chain, if that is known.
        expected: the names of the jobs whose cancellation is no problem.
    """

    expired: list[undone.ExpiredJobs]
    dependents: list[undone.CancelledDependents]
    sources: dict[int | None, undone.FailedParent]
    expected: Collection[str]


def read_losses(connection: Executor, now: datetime, expected: Collection[str]) -> Losses:
    """Read the losses, up to a bound."""
    since = now - RECENT
    most = COUNT_AT_MOST
    dependents = undone.list_cancelled_dependents(connection, since=since, most=most)
    dependents = [jobs for jobs in dependents if jobs.job_name not in expected]
    sources: dict[int | None, undone.FailedParent] = {}
    if ids := {jobs.parent_id for jobs in dependents if jobs.parent_id}:
        # Look back twice as far, because a batch can end long after its member has failed.
        parents = undone.list_failed_parents(connection, ids, since=since - RECENT, most=2 * most)
        # In the order of ids, each job comes after its own parent, and inherits its source.
        parents.sort(key=lambda parent: parent.job_id)
        for parent in parents:
            sources[parent.id] = sources.get(parent.parent_id, parent)
        on_purpose = _find_cancelled_on_purpose(connection, ids, parents)
        dependents = [jobs for jobs in dependents if jobs.parent_id not in on_purpose]
    expired = undone.list_expired_jobs(connection, since=since, most=most)
    return Losses(expired, dependents, sources, expected)


def _find_cancelled_on_purpose(
    connection: Executor, ids: Collection[int], parents: Sequence[undone.FailedParent]
) -> set[int]:
    """Return the ids of the parents whose dependents were cancelled on purpose.

    Those are the batches that were cancelled for all tenants, and the jobs that were cancelled
    with them. Cancelling a whole batch is meant to cancel what depends on it. But an operator of
    one tenant can't make that decision for a callback that all tenants share.

    In ``parents``, each job must come after its own parent.
    """
    batches = find_cancelled_batches(connection, {*ids, *(parent.id for parent in parents)})
    # Each batch maps to the tenants for which it was cancelled, or to None for all.
    on_purpose = {batch_id for batch_id, tenants in batches.items() if tenants is None}
    for parent in parents:
        if parent.parent_id in on_purpose:
            on_purpose.add(parent.id)
    return on_purpose


def problems_of_losses(
    losses: Losses, queues: Sequence[QueueState], known_keys: Collection[str]
) -> Iterator[Problem]:
    """Yield the problems, each with its cause if that is among ``known_keys``."""
    served = [queue.queue_name for queue in queues if queue.workers]
    for jobs in losses.expired:
        queue_key = problem_key("queue", jobs.queue_name)
        # The key of the limit or breaker that blocked them: the gate "limit api" has "limit:api".
        gate_key = problem_key(jobs.gate.partition(" ")[0], limit_or_breaker_name(jobs.gate))
        # Blame the first known problem that could have kept these jobs waiting.
        causes = (
            gate_key,
            problem_key("pause", jobs.job_name),
            problem_key("job", jobs.job_name),
            queue_key,
            Kind.NO_WORKERS,
        )
        cause = next((key for key in causes if key in known_keys), "")
        # Say that the queue has no workers only if jobs have just expired. A worker that serves
        # all queues doesn't list those that have long been empty.
        if jobs.queue_name not in served and jobs.last_age < DEFAULT_TARGET_WAIT:
            problem = expired_jobs_problem(jobs, *_advice_on_queue(jobs.queue_name, served))
            # ``sequels``: unless this is fixed, it turns into the queue's problem.
            yield replace(problem, cause=cause, sequels=(queue_key,))
        elif jobs.job_name not in losses.expected:
            yield replace(expired_jobs_problem(jobs), cause=cause)
    # Report the cancelled dependents together if they have the same source problem and name.
    by_source: defaultdict[tuple[str, str], list[undone.CancelledDependents]] = defaultdict(list)
    for dependents in losses.dependents:
        source = losses.sources.get(dependents.parent_id)
        if key := _source_key(source, losses.expected, known_keys):
            by_source[key, dependents.job_name].append(dependents)
    for (key, _name), groups in by_source.items():
        yield _dependents_problem(key, groups, losses.sources.get(groups[0].parent_id))


def _source_key(
    job: undone.FailedParent | None, expected: Collection[str], known_keys: Collection[str]
) -> str:
    """Return the key of the problem that covers a job's dependents; empty if none should."""
    if job is None:
        return Kind.CANCELLED_DEPENDENTS
    if job.is_dead:
        # The key of a muted error is not among the known ones, so its dependents are muted too.
        key = problem_key("error", job.job_name, job.fingerprint)
        return key if key in known_keys else ""
    if job.job_name in expected:
        return ""
    if job.fingerprint == EXPIRED_FINGERPRINT:
        return problem_key(Kind.EXPIRED_JOBS, job.queue_name)
    return problem_key(Kind.CANCELLED_DEPENDENTS, job.job_name)


def _advice_on_queue(queue: str, served: Collection[str]) -> Iterator[str | Remedy]:
    yield _("The queue has no workers.")
    if similar_name := nearest(queue, served):
        yield _("Did you mean %(name)s?") % {"name": repr(similar_name)}
    # The default pace of a redrive waits for the first jobs to complete, which they can't here.
    text = _(
        "Start a worker with `--queues %(queue)s`. Or retry the jobs with the pace “All at "
        "once”, and move them: `manage.py pgjobs_move --queue %(queue)s --to-queue NAME`."
    )
    yield remedy(text, queue=queue)


def _advice_on_dismissal() -> Remedy:
    text = _(
        "If they are not needed, delete them. If this is normal, add the job's name to "
        '`PGJOBS["EXPECTED_CANCELLATIONS"]`.'
    )
    return remedy(text)


def expired_jobs_problem(jobs: undone.ExpiredJobs, *advice: str | Remedy) -> Problem:
    text = ngettext(
        "%(jobs)s %(name)s job in queue '%(queue)s' expired while waiting to run.",
        "%(jobs)s %(name)s jobs in queue '%(queue)s' expired while waiting to run.",
        jobs.jobs,
    )
    count = format_job_count(jobs.jobs, has_more=jobs.has_more)
    return build_problem(
        text % {"jobs": count, "name": jobs.job_name, "queue": jobs.queue_name},
        *advice,
        remedy(_("Retry the jobs to run them without an expiry.")),
        warn_of_order(is_grouped=jobs.is_grouped),
        _advice_on_dismissal(),
        kind=Kind.EXPIRED_JOBS,
        key=problem_key(Kind.EXPIRED_JOBS, jobs.queue_name),
        subject=Subject.EXPIRED_JOBS,
        name=jobs.queue_name,
        is_error=True,
        tenants=jobs.tenants,
        has_more=jobs.has_more,
        age=jobs.first_age,
        size=jobs.jobs,
        last_age=jobs.last_age,
    )


def _advice_on_dependents(source: undone.FailedParent | None) -> Remedy:
    if source is None:
        return remedy(_("To run the jobs without their parent, enqueue them again."))
    if source.is_cancelled_on_purpose:
        # A redrive would overrule that decision, or repeat work that was started again.
        text = _(
            "Job #%(id)d (%(name)s) was cancelled on purpose. Check whether the work that "
            "depended on it is still needed."
        )
        return remedy(text, id=source.job_id, name=source.job_name)
    if source.repeats_failure:
        return advice_on_recorded_failure(source.job_id)
    text = _(
        "Job #%(id)d (%(name)s) did not succeed. To run it and the jobs that depend on it: "
        "`manage.py pgjobs_redrive %(id)d`."
    )
    redrive = remedy(text, id=source.job_id, name=source.job_name)
    return redrive.applied_by(Action.REDRIVE_JOB, id=source.job_id)


def _dependents_problem(
    key: str, groups: Sequence[undone.CancelledDependents], source: undone.FailedParent | None
) -> Problem:
    """Report cancelled dependents. ``key`` is the result of ``_source_key``."""
    first = groups[0]
    count = sum(group.jobs for group in groups)
    text = ngettext(
        "%(jobs)s dependent %(name)s job was cancelled: #%(id)d.",
        "%(jobs)s dependent %(name)s jobs were cancelled, such as #%(id)d.",
        count,
    )
    jobs = format_job_count(count, has_more=first.has_more)
    # If the source has no problem of its own, this one is the cause. Otherwise it is a symptom.
    is_root = key.startswith(Kind.CANCELLED_DEPENDENTS)
    return build_problem(
        text % {"jobs": jobs, "name": first.job_name, "id": first.job_id},
        _advice_on_dependents(source),
        _advice_on_dismissal(),
        kind=Kind.CANCELLED_DEPENDENTS,
        key=key if is_root else problem_key("cancelled", first.job_name, key),
        cause="" if is_root else key,
        subject=Subject.CANCELLED_JOB,
        size=count,
        job_id=source.job_id if source and is_root else first.job_id,
    )
