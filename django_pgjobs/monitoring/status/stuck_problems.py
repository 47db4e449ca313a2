"""Problems with work that stands still: hung, failing and blocked jobs, batches and schedules.

These functions only word the problems: roots.py decides which exist, and what causes each.

``blocked`` always has the late jobs, with one entry per gate and queue, the longest wait first. A
``Blocker`` is a job that keeps a gate closed, and a limit's ``holders`` have its permits. A
problem's ``key`` is the string that identifies it. A limit's *key* is something else: the tenant
or argument for which it keeps a separate count.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from ...states import JobStatus
from ...store.monitoring import stuck
from ...store.monitoring.gates import ExhaustedLimit
from ...store.monitoring.jobs import TenantCap, UsualTime
from ...store.operations.pauses import JobPauseState
from ...utils.translation import gettext as _
from ...utils.translation import ngettext
from ..durations import duration
from ..jobs.lock_waits import describe_lock_wait
from ..wait_reasons import explain_cap, explain_limit_pause, explain_pause
from .job_problems import describe_release, error_name, format_status_option, renamed_job_advice
from .problems import (
    Kind,
    Problem,
    Subject,
    build_problem,
    format_job_count,
    problem_key,
    tenant_label,
)
from .remedies import Action, Remedy, remedy

#: How many jobs a problem names by id.
_IDS_NAMED: Final = 3

Blocked = Sequence[stuck.BlockedJobs]


def long_run_problem(runs: Sequence[stuck.LongRun], usual: UsualTime | None) -> Problem:
    """Report the running jobs of one name that are late, the longest running first."""
    first = runs[0]
    values = {"id": first.id, "name": first.job_name, "time": duration(first.age)}
    others = format_job_count(len(runs) - 1, has_more=first.has_more)
    more = ngettext(
        "%(jobs)s more job with this name is also running long.",
        "%(jobs)s more jobs with this name are also running long.",
        len(runs) - 1,
    )
    stop = _(
        "See where it is with `manage.py pgjobs_show %(id)d --stack`. If it hangs, force stop "
        "it: `manage.py pgjobs_cancel --force %(id)d`. That also cancels the jobs that need it, "
        "unless you add `--run-again`."
    )
    if usual:
        comparison = _("It usually takes %(time)s.") % {"time": duration(usual.median)}
    else:
        comparison = _("It has no recent runs to compare with.")
    return build_problem(
        _("Job #%(id)d (%(name)s) has been running for %(time)s.") % values,
        comparison,
        more % {"jobs": others} if len(runs) > 1 else "",
        describe_release(first.release),
        *_explain_lock(runs),
        remedy(stop, id=first.id).applied_by(Action.FORCE_STOP, id=first.id),
        "" if usual else remedy(_("If it needs this long, set a timeout.")),
        kind=Kind.LONG_RUNNING,
        key=problem_key(Kind.LONG_RUNNING, first.job_name),
        sequels=(problem_key(Kind.CANCELLED_DEPENDENTS, first.job_name),),
        subject=Subject.RUNNING_JOB,
        name=first.job_name,
        job_id=first.id,
        is_error=usual is not None,
        tenants=[run.tenant_id for run in runs],
        has_more=first.has_more,
        size=len(runs),
        age=first.age,
    )


def _explain_lock(runs: Sequence[stuck.LongRun]) -> Sequence[str | Remedy]:
    """Return the cause and remedy for the first job that waits for a database lock, if any."""
    for run in runs:
        if holder := run.lock_holder:
            return describe_lock_wait(run.id, holder)
    return ()


def failing_problem(failures: stuck.Failures) -> Problem:
    """Report the jobs of one name that keep failing with one error."""
    text = ngettext(
        "%(jobs)s %(name)s job keeps failing: %(error)s.",
        "%(jobs)s %(name)s jobs keep failing: %(error)s.",
        failures.jobs,
    )
    name = failures.job_name
    values = {"name": name, "error": error_name(failures.error_class, failures.fingerprint)}
    retry = _(
        "Fix the cause. The jobs are retried automatically, or at once with: `manage.py "
        "pgjobs_reschedule --job %(name)s --status %(status)s`"
    )
    advice = remedy(retry, name=name, status=format_status_option(failures))
    # The admin's button can select only one status, so choose the one that most jobs have. A job
    # that is retrying a step is stored as snoozed (RETRYABLE).
    status = JobStatus.RETRYABLE if 2 * failures.in_steps > failures.jobs else JobStatus.FAILED
    return build_problem(
        text % {"jobs": format_job_count(failures.jobs, has_more=failures.has_more), **values},
        _("Failed attempts of one job: up to %(attempts)d.") % {"attempts": failures.attempts},
        describe_release(failures.release),
        advice.applied_by(Action.RETRY_JOBS, status=status.value, job=name),
        kind=Kind.FAILING,
        key=problem_key("error", name, failures.fingerprint),
        subject=Subject.FAILING_JOBS,
        name=name,
        is_error=True,
        tenants=failures.tenants,
        has_more=failures.has_more,
        age=failures.age,
        size=failures.jobs,
        message=failures.message,
    )


def _describe_blocked(
    blocked: Blocked, text: str, *sentences: str | Remedy, **fields: Any
) -> Problem:
    """Return an error about late jobs at some gates, the longest wait first."""
    first = blocked[0]
    wait = _("Job #%(id)d has been due for %(time)s; the target is %(target)s.")
    values = {"id": first.job_id, "time": duration(first.age), "target": duration(first.target)}
    fields = {"kind": Kind.BLOCKED, "job_id": first.job_id, **fields}
    return build_problem(
        text,
        wait % values,
        *sentences,
        **fields,
        is_error=True,
        tenants=[tenant for jobs in blocked for tenant in jobs.tenant_ids],
        has_more=any(jobs.has_more for jobs in blocked),
        size=sum(jobs.jobs for jobs in blocked),
        age=first.age,
    )


def _count_and_label(blocked: Blocked) -> tuple[int, str]:
    """Return how many jobs were read, and that number for display."""
    count = sum(jobs.jobs for jobs in blocked)
    return count, format_job_count(count, has_more=any(jobs.has_more for jobs in blocked))


def limit_problem_key(limit: stuck.LimitRule) -> str:
    """Return the key of a limit's problem.

    A paused tenant or key gets another one, so that its long pause can't hide the others' backlog.
    """
    if limit.is_of_schedule:
        return problem_key("behind", limit.name)
    if limit.is_key_paused:
        return problem_key("limit", limit.name, "paused")
    return problem_key("limit", limit.name)


def limit_problem(
    limit: stuck.LimitRule, blocked: Blocked, holders: Sequence[stuck.Blocker]
) -> Problem:
    """Report the late jobs at a limit, with what it allows and which jobs hold its permits."""
    if limit.is_of_schedule:
        return _schedule_behind_problem(limit, blocked, holders)
    count, jobs = _count_and_label(blocked)
    text = ngettext(
        "Limit '%(name)s' is blocking %(jobs)s job.",
        "Limit '%(name)s' is blocking %(jobs)s jobs.",
        count,
    )
    holder_labels = ", ".join(f"#{job.id} ({job.job_name})" for job in holders[:_IDS_NAMED])
    rate = {"most": limit.per_period, "period": duration(limit.period)}
    facts = []
    if limit.has_override:
        facts.append(_("The limit is overridden for this job's tenant or key."))
    if limit.concurrency is not None:
        facts.append(_("It allows a concurrency of %(most)d.") % {"most": limit.concurrency})
    if limit.per_period is not None:
        facts.append(_("Its rate is %(most)d per %(period)s.") % rate)
    if holder_labels:
        facts.append(_("It is held by %(jobs)s.") % {"jobs": holder_labels})
    return _describe_blocked(
        blocked,
        text % {"name": limit.name, "jobs": jobs},
        *facts,
        *_advice_on_limit(limit, blocked),
        key=limit_problem_key(limit),
        subject=Subject.LIMIT,
        name=limit.name,
    )


def _schedule_behind_problem(
    limit: stuck.LimitRule, blocked: Blocked, holders: Sequence[stuck.Blocker]
) -> Problem:
    """Report late runs at the built-in limit that starts a schedule's runs one at a time."""
    count, jobs = _count_and_label(blocked)
    text = ngettext(
        "Schedule '%(name)s' can't keep up: %(jobs)s run is waiting for an earlier one.",
        "Schedule '%(name)s' can't keep up: %(jobs)s runs are waiting for an earlier one.",
        count,
    )
    advice = _(
        'Its runs start one at a time. Set `overlap="skip"` to drop times while a run is '
        'unfinished, or `overlap="allow"` if runs are safe side by side. Runs that already wait '
        "still start one at a time, so cancel those that you don't need."
    )
    return _describe_blocked(
        blocked,
        text % {"name": limit.name, "jobs": jobs},
        _("Job #%(id)d is running.") % {"id": holders[0].id} if holders else "",
        remedy(advice),
        key=limit_problem_key(limit),
        subject=Subject.SCHEDULE,
        name=limit.name,
    )


def _advice_on_limit(limit: stuck.LimitRule, blocked: Blocked) -> Iterator[Remedy]:
    if pause := explain_limit_pause(limit):
        yield pause.remedy
    else:
        yield remedy(_("Raise it in the admin, under Limits."))
        if len({jobs.queue_name for jobs in blocked}) > 1:
            yield remedy(_("Several queues share it. Give urgent jobs a higher `priority`."))
        yield _advice_on_slow_limits()


def _advice_on_slow_limits() -> Remedy:
    return remedy(_('If it is slow on purpose, add it to `PGJOBS["SLOW_LIMITS"]`.'))


def exhausted_limit_problem(limit: ExhaustedLimit, blocked: Blocked) -> Problem:
    """Report a limit that stays exhausted. It has the key of ``limit_problem``, for one alert."""
    advice = _(
        "Its jobs have raised `LimitExhausted`. Check the quota and the status of the service "
        "that they call, or lower the limit to what it allows."
    )
    return build_problem(
        _("Limit '%(name)s' stays exhausted.") % {"name": limit.name},
        remedy(advice),
        _advice_on_slow_limits(),
        kind=Kind.BLOCKED,
        key=problem_key("limit", limit.name),
        subject=Subject.LIMIT,
        name=limit.name,
        job_id=blocked[0].job_id if blocked else None,
        is_error=True,
        size=max(1, sum(jobs.jobs for jobs in blocked)),
        age=limit.age,
    )


def paused_job_problem(pause: JobPauseState, blocked: Blocked) -> Problem:
    count, jobs = _count_and_label(blocked)
    text = ngettext(
        "%(name)s is paused, and %(jobs)s job is waiting.",
        "%(name)s is paused, and %(jobs)s jobs are waiting.",
        count,
    )
    name = pause.job_name
    reason = explain_pause(pause)
    return _describe_blocked(
        blocked,
        text % {"name": name, "jobs": jobs},
        *reason.facts(),
        reason.remedy,
        kind=Kind.PAUSED_JOB,
        key=problem_key("pause", name),
        subject=Subject.PAUSED_JOB,
        name=name,
    )


def behind_job_problem(key: str, blocked: Blocked, first: stuck.Blocker) -> Problem:
    """Report jobs that wait for their turn in a group, or for a parent or a batch."""
    count, jobs = _count_and_label(blocked)
    values = {"jobs": jobs, "id": first.id, "name": first.job_name}
    single = ngettext(
        "%(jobs)s job is waiting for job #%(id)d (%(name)s).",
        "%(jobs)s jobs are waiting for job #%(id)d (%(name)s).",
        count,
    )
    several = _("%(jobs)s jobs are waiting for other jobs, such as #%(id)d (%(name)s).")
    return _describe_blocked(
        blocked,
        (single if len({jobs.gate for jobs in blocked}) == 1 else several) % values,
        _advice_on_blocker(first),
        key=key,
        subject=Subject.BLOCKING_JOB,
        name=first.job_name,
        job_id=first.id,
    )


def behind_hold_problem(
    blocked: Blocked, held_job: stuck.Blocker, hold: TenantCap | stuck.LimitRule
) -> Problem:
    """Report jobs that wait for another tenant's job, which a cap or an override holds back."""
    tenant = tenant_label(held_job.tenant_id)
    if isinstance(hold, TenantCap):
        text = _("That job is held back by tenant %(tenant)s's concurrency cap of %(most)d.")
        cause = text % {"tenant": tenant, "most": hold.cap}
        advice = explain_cap(hold).remedy
    else:
        text = _("That job of tenant %(tenant)s is held back by an override of limit '%(name)s'.")
        cause = text % {"tenant": tenant, "name": hold.name}
        advice = next(_advice_on_limit(hold, blocked))
    problem = behind_job_problem(problem_key("hold", str(held_job.tenant_id)), blocked, held_job)
    return problem.with_detail(problem.facts, cause, advice, *problem.remedies)


def _advice_on_blocker(job: stuck.Blocker) -> Remedy:
    text = _(
        "Job #%(id)d is %(status)s. See why with `manage.py pgjobs_why %(id)d`, and cancel it "
        "if it is not needed."
    )
    return remedy(text, id=job.id, status=JobStatus(job.status).label)


def blocked_problem(key: str, blocked: Blocked) -> Problem:
    """Report late jobs without naming what blocks them."""
    count, jobs = _count_and_label(blocked)
    first = blocked[0]
    text = ngettext(
        "%(jobs)s job in queue '%(queue)s' is blocked.",
        "%(jobs)s jobs in queue '%(queue)s' are blocked.",
        count,
    )
    return _describe_blocked(
        blocked,
        text % {"jobs": jobs, "queue": first.queue_name},
        remedy(_("Open a job to see what it is waiting for.")),
        key=key,
        subject=Subject.BLOCKING_JOB,
        name=first.queue_name,
    )


def stalled_batch_problem(batch: stuck.QuietBatch, member: stuck.Blocker) -> Problem:
    text = _("Batch #%(id)d is stalled: none of its jobs has finished for %(time)s.")
    return build_problem(
        text % {"id": batch.id, "time": duration(batch.age)},
        _advice_on_blocker(member),
        kind=Kind.STALLED_BATCH,
        subject=Subject.BLOCKING_JOB,
        name=str(batch.id),
        job_id=member.id,
        is_error=True,
        age=batch.age,
    )


def skipped_schedule_problem(schedule: stuck.SkippedSchedule, job: stuck.Blocker) -> Problem:
    text = _(
        "Schedule '%(name)s' was skipped %(skips)d times in a row, because job #%(id)d has not "
        "finished."
    )
    return build_problem(
        text % {"name": schedule.name, "skips": schedule.skips, "id": job.id},
        _advice_on_blocker(job),
        kind=Kind.SKIPPED_SCHEDULE,
        subject=Subject.SCHEDULE,
        name=schedule.name,
        job_id=job.id,
        age=schedule.age,
    )


def missing_job_problem(name: stuck.ScheduledName) -> Problem:
    """Report schedules that enqueue a job name that no job has."""
    text = ngettext(
        "Schedule '%(schedule)s' enqueues %(name)s, which does not exist (%(count)d schedule).",
        "Schedule '%(schedule)s' enqueues %(name)s, which does not exist (%(count)d schedules).",
        name.schedules,
    )
    if name.is_declared:
        fix = _("If the code no longer declares it, as after a rollback, run `manage.py migrate`.")
    else:
        fix = _("Change the schedule's job, or pause or delete the schedule.")
    return build_problem(
        text % {"schedule": name.schedule, "name": name.job_name, "count": name.schedules},
        remedy(fix),
        renamed_job_advice(name.job_name),
        kind=Kind.UNKNOWN_JOB,
        key=problem_key("job", name.job_name),
        subject=Subject.SCHEDULE,
        name=name.schedule,
        is_error=True,
    )
