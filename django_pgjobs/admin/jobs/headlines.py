"""The headline of a job's page: its state and what happens next."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from ...celery.messages import find_task_id
from ...definitions.registry import registry
from ...handler.errors import was_refused
from ...handler.progress import JobProgress, decode_progress
from ...models import ActiveJob, CompletedJob, JobAttempt
from ...models.jobs import id_of_completing_job
from ...models.steps import JobStep
from ...monitoring.database.findings import format_number
from ...monitoring.durations import duration
from ...monitoring.jobs.steps import describe_deadline, describe_wait
from ...states import EndReason, JobStatus
from ...store.monitoring.jobs import UsualTime
from ...utils.translation import gettext as _
from ...utils.translation import ngettext
from ..common.markup import format_local_time, short_class_name
from .columns import format_run_time, progress_text, running_for

_LONGEST_ESTIMATE: Final = timedelta(days=365)


@dataclass(frozen=True, slots=True)
class Headline:
    """One main sentence, followed by smaller ``details``."""

    text: str
    details: list[str]


def job_headline(
    job: ActiveJob | CompletedJob,
    attempts: Sequence[JobAttempt],
    usual: UsualTime | None,
    reasons: Sequence[str],
    *,
    shows_payloads: bool,
    fatal_step: JobStep | None = None,
) -> Headline:
    """Return the headline of a job.

    Args:
        job: The job.
        attempts: Its unsuccessful attempts, oldest first.
        usual: The typical run time of jobs with this name.
        reasons: Why the job isn't running or didn't run, or may only appear to be running.
        shows_payloads: Whether to include the handler's progress message.
        fatal_step: The step whose failure has ended the job.
    """
    now = datetime.now(job.created_at.tzinfo)
    if isinstance(job, CompletedJob):
        if job.status == JobStatus.DEAD:
            return _dead_headline(job, attempts, fatal_step, now)
        return _finished_headline(job, usual, reasons, now)
    match job.status:
        case JobStatus.RUNNING:
            return _running_headline(job, usual, reasons, now, shows_payloads=shows_payloads)
        case JobStatus.FAILED | JobStatus.SCHEDULED | JobStatus.RETRYABLE:
            if job.scheduled_at < now:
                return _due_headline(job, reasons, now)
            return _scheduled_headline(job, attempts, now)
    state = job.get_status_display().capitalize()
    time = duration(now - job.scheduled_at)
    return Headline(_("%(state)s for %(time)s.") % {"state": state, "time": time}, [*reasons[:1]])


def wait_headline(job: ActiveJob | CompletedJob, wait: JobStep) -> Headline:
    """Return the headline of a job that is suspended in a step."""
    details = [describe_deadline(wait, datetime.now(job.created_at.tzinfo))]
    if wait.deadline:
        details.append(_at(wait.deadline))
    return Headline(f"{describe_wait(wait)}.", details)


def step_retry_headline(job: ActiveJob | CompletedJob, step: JobStep) -> Headline:
    """Return the headline of a job that waits for the next try of a step."""
    now = datetime.now(job.created_at.tzinfo)
    if job.scheduled_at < now:
        return _due_headline(job, (), now)
    time_left = job.scheduled_at - now
    text = _("Step '%(step)s' failed. Retries in %(time)s.")
    tries = _("Failed tries of this step: %(tries)d.") % {"tries": step.retries or 0}
    return Headline(
        text % {"step": step.name, "time": duration(time_left)}, [_at(job.scheduled_at), tries]
    )


def is_task_retry(job: ActiveJob | CompletedJob, attempt: JobAttempt) -> bool:
    """Return whether a Celery task called ``retry()``, which doesn't count as an attempt."""
    return attempt.outcome == "snoozed" and bool(attempt.error_class and find_task_id(job.meta))


def _due_headline(
    job: ActiveJob | CompletedJob, reasons: Sequence[str], now: datetime
) -> Headline:
    text = _("Due for %(time)s.") % {"time": duration(now - job.scheduled_at)}
    return Headline(text, [*reasons[:1]])


def _scheduled_headline(job: ActiveJob, attempts: Sequence[JobAttempt], now: datetime) -> Headline:
    if job.status == JobStatus.FAILED:
        return _retrying_headline(job, attempts, now)
    text = _("Starts in %(time)s.")
    if attempts and was_refused(attempts[-1].fingerprint):
        text = _("Its worker couldn't run it. It will be offered again in %(time)s.")
    elif attempts and is_task_retry(job, attempts[-1]):
        text = _("The task asked for a retry, which starts in %(time)s.")
    return Headline(text % {"time": duration(job.scheduled_at - now)}, [_at(job.scheduled_at)])


def _running_headline(
    job: ActiveJob,
    usual: UsualTime | None,
    reasons: Sequence[str],
    now: datetime,
    *,
    shows_payloads: bool,
) -> Headline:
    if job.lease_expires and job.lease_expires < now:
        text = _("Its lease expired %(time)s ago, and it has not been recovered yet.")
        advice = _("Check that a worker or the maintenance process is running, and read its log.")
        return Headline(text % {"time": duration(now - job.lease_expires)}, [advice])
    time = running_for(job, now)
    progress = decode_progress(job.progress)
    text = _("Running for %(time)s.") % {"time": duration(time)}
    if progress and progress.percent is not None:
        values = {"time": duration(time), "percent": progress.percent}
        text = _("Running for %(time)s: %(percent)d%% done.") % values
        if time_left := _time_left(job, progress, time):
            values |= {"left": duration(time_left)}
            text = _("Running for %(time)s: %(percent)d%% done, about %(left)s left.") % values
    details = list(reasons)
    if job.cancel_requested:
        details.append(_("Cancellation has been requested."))
        details.append(_("If the handler doesn't react, force stop the job."))
    if progress:
        details.append(f"{progress_text(job, shows_payloads=shows_payloads)}.")
    return Headline(text, [*details, *_describe_usual_time(usual), *_describe_timeout(job)])


def _time_left(job: ActiveJob, progress: JobProgress, running: timedelta) -> timedelta | None:
    """Estimate how much longer a job will run, or return None if that can't be known.

    A resumed job starts with work already done, so only this attempt's progress shows its speed.
    """
    # The baseline is the progress from which to measure the speed, and when it was reported.
    baseline = job.baseline
    baseline_at = job.baseline_at
    # The row may have the baseline of an earlier attempt.
    if baseline is not None and baseline_at and job.locked_at and baseline_at >= job.locked_at:
        work_done = progress.current - baseline
        time = running - (baseline_at - job.locked_at)
    elif job.claims <= 1:
        work_done = progress.current
        time = running
    else:
        return None
    if work_done <= 0:
        return None
    seconds = time.total_seconds() * ((progress.total or 0) - progress.current) / work_done
    return timedelta(seconds=seconds) if 0 < seconds < _LONGEST_ESTIMATE.total_seconds() else None


def _retrying_headline(job: ActiveJob, attempts: Sequence[JobAttempt], now: datetime) -> Headline:
    text = _("Attempt %(attempt)d of %(most)d failed. Retries in %(time)s.") % {
        "attempt": job.attempt,
        "most": job.max_attempts,
        "time": duration(job.scheduled_at - now),
    }
    details = [_at(job.scheduled_at)]
    if attempts:
        details.append(
            _("First failure %(first)s ago, latest %(last)s ago.")
            % {
                "first": duration(now - attempts[0].finished_at),
                "last": duration(now - attempts[-1].finished_at),
            }
        )
    return Headline(text, details)


def _dead_headline(
    job: CompletedJob, attempts: Sequence[JobAttempt], fatal_step: JobStep | None, now: datetime
) -> Headline:
    values = {
        "time": duration(now - job.completed_at),
        "attempt": job.attempt,
        "most": job.max_attempts,
    }
    if any(is_task_retry(job, attempt) for attempt in attempts):
        text = _("Dead for %(time)s: the task was retried and failed again.")
    elif job.attempt < job.max_attempts:
        text = _("Dead for %(time)s, after attempt %(attempt)d of %(most)d.")
    else:
        text = ngettext(
            "Dead for %(time)s: its only attempt failed.",
            "Dead for %(time)s: all %(most)d attempts failed.",
            job.max_attempts,
        )
    details = [_("It will not be retried automatically.")]
    if reason := _explain_death(job, fatal_step):
        details.append(reason)
    return Headline(text % values, details)


def _explain_death(job: CompletedJob, fatal_step: JobStep | None) -> str:
    """Say why a job wasn't retried, unless it ran out of attempts or has no recorded reason."""
    match job.end_reason:
        case EndReason.PERMANENT_ERROR:
            return _explain_permanent_error(job, fatal_step)
        case EndReason.EXPECTED_ERROR:
            return _("The task lists this error in its throws option.")
        case EndReason.INTERRUPTED:
            return _("It was interrupted, and with max_attempts=1 it may run only once.")
        case EndReason.POISON_PILL:
            return _("It kept crashing the process that ran it.")
        case EndReason.EXPIRED:
            return _("It expired before it could be delivered.")
    return ""


def _explain_permanent_error(job: CompletedJob, fatal_step: JobStep | None) -> str:
    if find_task_id(job.meta):
        return _("A Celery task is retried only if it asks for a retry and has retries left.")
    definition = registry.find(job.job_name)
    if definition and _includes_class(definition.discard_on, job.error_class):
        text = _("The job's discard_on option covers %(error)s.")
    elif fatal_step:
        text = _("Step '%(step)s' has used up its own attempts, or its error is permanent.")
        return text % {"step": fatal_step.name}
    else:
        text = _("This %(error)s counts as a permanent error, which a retry would only repeat.")
    return text % {"error": short_class_name(job.error_class)}


def _includes_class(classes: Sequence[type], path: str | None) -> bool:
    """Return whether ``path`` names one of the classes or a subclass, without importing it."""
    return any(
        f"{kind.__module__}.{kind.__qualname__}" == path
        or _includes_class(kind.__subclasses__(), path)
        for kind in classes
    )


def _finished_headline(
    job: CompletedJob, usual: UsualTime | None, reasons: Sequence[str], now: datetime
) -> Headline:
    values = {"ago": duration(now - job.completed_at), "time": format_run_time(job)}
    if job.status == JobStatus.CANCELLED:
        return Headline(_("Cancelled %(ago)s ago.") % values, [*reasons, _at(job.completed_at)])
    if id_of_completing_job(job):
        # Another job has done this job's work, so it has no run time.
        return Headline(_("Completed %(ago)s ago.") % values, [*reasons, _at(job.completed_at)])
    text = _("Completed %(ago)s ago. Took %(time)s.") % values
    return Headline(text, [*reasons, _at(job.completed_at), *_describe_usual_time(usual)])


def _describe_usual_time(usual: UsualTime | None) -> list[str]:
    if usual is None:
        return []
    if usual.jobs == 1:
        return [
            _("The last job with this name took %(time)s.") % {"time": duration(usual.longest)}
        ]
    return [
        _("The last %(jobs)s jobs with this name: median %(median)s, longest %(longest)s.")
        % {
            "jobs": format_number(usual.jobs),
            "median": duration(usual.median),
            "longest": duration(usual.longest),
        }
    ]


def _describe_timeout(job: ActiveJob) -> list[str]:
    definition = registry.find(job.job_name)
    if (
        definition is None
        or (timeout := definition.effective_timeout) is None
        or definition.progress_extends_timeout
        or job.locked_at is None
    ):
        return []
    end = format_local_time(job.locked_at + timeout)
    return [_("It will time out at %(time)s.") % {"time": end}]


def _at(instant: datetime) -> str:
    return _("At %(time)s.") % {"time": format_local_time(instant)}
