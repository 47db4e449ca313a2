"""What to know before a redrive: whether it would run the job, and whether it may repeat work.

``forecasts`` predicts what a redrive would do, and has the texts of the warnings.
"""

from __future__ import annotations

from ...conf import get_connection
from ...models import CompletedJob
from ...models.jobs import BaseJob
from ...operations.actions import forecasts
from ...producer.keys.former_names import job_aliases_json
from ...schema.job_meta import TASK_ID
from ...schema.mail_names import is_unknown_address
from ...states import JobStatus
from ...store.execute import JobId
from ...store.gates.dependencies import find_busy_fallbacks, find_unmet
from ...store.operations.redrives import check_redrives
from ...utils.translation import gettext as _
from .repairs import (
    describe_hooks,
    describe_unreached,
    explain_repeated_failure,
    find_repeated_failure,
    warn_of_repeats,
)
from .steps import find_failed_step, unread_messages


def warn_of_interruption(error_class: str | None) -> str:
    """Return a warning if this error has interrupted a handler, or else an empty string."""
    return _(forecasts.INTERRUPTED) if error_class in forecasts.INTERRUPTIONS else ""


def warn_of_order(*, is_grouped: bool) -> str:
    """Return a warning that a job of a group would run out of order, or else an empty string."""
    return _(forecasts.OUT_OF_ORDER) if is_grouped else ""


def advise_on_address() -> str:
    """Say what to do about an email to an unknown address, which a redrive can't deliver."""
    return _(
        "The recipient's address doesn't exist. Correct it where your site stores it, and send a "
        "new email."
    )


def advise_redrive(job: CompletedJob) -> str:
    """Say how to run a dead or cancelled job again, or why a redrive wouldn't."""
    if refusal := explain_refusal(job):
        return refusal
    if is_unknown_address(job.fingerprint):
        return advise_on_address()
    if _is_interrupted_task(job):
        return _(
            "The Celery task was already running, and may have finished. Don't retry it if its "
            "result is SUCCESS: the tasks that follow it would run twice."
        )
    warning = _(forecasts.INTERRUPTED) if forecasts.was_interrupted(job) else ""
    how_to_retry = _("To run it again: manage.py pgjobs_redrive %(job)d") % {"job": job.pk}
    if forecasts.find_lost_chord_members([JobId(job.pk)]):
        how_to_retry = _(forecasts.CHORD_LOST)
    advice = _advise_on_steps(job, how_to_retry)
    order = warn_of_order(is_grouped=job.group_key is not None)
    return " ".join(filter(None, (warning, _warn_of_fallback(job), order, *advice)))


def _warn_of_fallback(job: CompletedJob) -> str:
    """Warn if an ``after_failed`` job has started, and so may have done this job's work."""
    fallback = forecasts.find_started_fallbacks([job]).get(JobId(job.pk))
    text = _("Job #%(job)d has run because this one failed. Check that before you retry.")
    return text % {"job": fallback} if fallback else ""


def _advise_on_steps(job: CompletedJob, how_to_retry: str) -> list[str]:
    """Name the step that a job has failed in, and say what a redrive would repeat."""
    warnings = [*describe_unreached(job), *warn_of_repeats(job), *describe_hooks(job)]
    if unread_messages(job).exists():
        warnings.append(_("It has unread messages, which are kept for a retry."))
    if repeated := find_repeated_failure(job):
        return [explain_repeated_failure(job, repeated), *warnings]
    step = find_failed_step(job) if job.status == JobStatus.DEAD else None
    # Name the step only if it is still unfinished, and failed in the job's last attempt.
    if step and step.result is None and step.claim == job.claims:
        return [_("It failed in step '%(step)s'.") % {"step": step.name}, *warnings, how_to_retry]
    return [*warnings, how_to_retry]


def _is_interrupted_task(job: CompletedJob) -> bool:
    """Return whether a running Celery task was cancelled, which doesn't stop its chain."""
    # A task that was revoked or had expired cancels its own job, with an error.
    if job.status != JobStatus.CANCELLED or job.locked_at is None or job.error_class:
        return False
    return CompletedJob.objects.filter(pk=job.pk, meta__has_key=TASK_ID).exists()


def explain_refusal(job: BaseJob) -> str:
    """Say why a redrive would not run a dead or cancelled job, or return an empty string."""
    connection = get_connection()
    check = next(iter(check_redrives(connection, [JobId(job.pk)], job_aliases_json())), None)
    if check is None:
        return ""
    if check.is_erased:
        return _(forecasts.ERASED)
    # A parent's outcome would cancel the job again. ``manual`` checks this for any job, and not
    # only for one that was cancelled because of its parents.
    if unmet := find_unmet(connection, [job.pk], manual=True):
        failed_id = unmet[check.id]
        advice = _advise_on_failed_parent(job, failed_id, is_key_taken=bool(check.holder_id))
        return _(forecasts.UNMET) + " " + advice % {"job": failed_id}
    # The holder is another job that has this one's idempotency key.
    if check.holder_id:
        text = (
            _("A superseded job can't be retried. The latest job with its key is #%(job)d.")
            if check.is_superseded
            else _("Job #%(job)d holds its idempotency key, so it can't be retried now.")
        )
        return text % {"job": check.holder_id}
    if fallback := find_busy_fallbacks(connection, [job.pk]).get(check.id):
        text = _("Its fallback, job #%(job)d, is under way, so it can't be retried now.")
        return text % {"job": fallback}
    return ""


def _advise_on_failed_parent(job: BaseJob, parent_id: JobId | None, *, is_key_taken: bool) -> str:
    """Say how to run a job whose parent has failed. The text has a placeholder for the parent."""
    connection = get_connection()
    parents = check_redrives(connection, [parent_id] if parent_id else [], job_aliases_json())
    is_parent_refused = any(parent.is_erased or parent.holder_id for parent in parents)
    if is_key_taken or not parents or is_parent_refused:
        return _("To run it anyway, enqueue it again.")
    if find_unmet(connection, [job.pk]):
        # The job was cancelled because of that parent, so redriving the parent redrives it too.
        return _("It comes back with job #%(job)d.")
    return _("Retry job #%(job)d first.")


def find_failed_parent(job: BaseJob) -> int | None:
    """Return the id of a job whose failure has cancelled this one, and still would."""
    if job.status != JobStatus.CANCELLED:
        return None
    failed = find_unmet(get_connection(), [job.pk], manual=True)
    return next(iter(failed.values()), None)
