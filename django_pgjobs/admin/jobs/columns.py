"""The columns of the job list for each state.

Values from the database are never treated as markup: ``format_html`` escapes its arguments.

A cell is a function of a job and the page's ``RowDetails``: what was read once for all jobs on the
page, such as their last attempts, the waits of workflows, and typical run times.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta
from typing import Any, Final

from django.utils.html import format_html
from django.utils.safestring import SafeString

from ...arguments.payloads import decode_stored
from ...arguments.version_stamps import unstamp_payload
from ...celery.display import mask_secrets, summarize
from ...celery.messages import read_call
from ...definitions.files import referenced_files
from ...definitions.privacy.encryption import encrypted_names
from ...definitions.privacy.masking import mask, mask_arguments, show_arguments
from ...exceptions import UndecodablePayload
from ...handler.progress import decode_progress
from ...models import ActiveJob, CompletedJob, JobAttempt
from ...models.jobs import id_of_completing_job
from ...monitoring.database.findings import format_number
from ...monitoring.durations import duration
from ...monitoring.jobs.steps import describe_wait
from ...operations.access.actors import display_message
from ...operations.tenant_names import replace_hashed_ids
from ...schema.gate_names import gate_label
from ...schema.mail_names import EMAIL_JOBS
from ...states import EVENT_JOBS, JobStatus
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy
from ..common import markup
from .facts import RowDetails, is_unusual
from .lists import STATE_DESCRIPTIONS, State, WorkflowState, list_state

#: The number of characters of a job's arguments that the list shows.
_PREVIEW_LENGTH: Final = 100

#: The arguments that tell outbox events apart.
_EVENT_ARGUMENTS: Final = ("type", "host", "target", "key")

#: The CSS classes of a right-aligned column, and of one that narrow screens also hide.
_NUMBER: Final = "pg-num"
_NUMBER_IF_WIDE: Final = "pg-num pg-2"


@dataclass(frozen=True, slots=True)
class Column:
    """A column of the job list.

    Attributes:
        label: The heading.
        cell: Returns the content for one job.
        css: CSS classes. ``pg-2`` and ``pg-3`` hide the column on narrow screens.
    """

    label: Any
    cell: Callable[[Any, RowDetails], Any]
    css: str = ""


def preview_arguments(job: Any) -> str:
    """Format the arguments of a job in a list. An outbox event shows its type and destination."""
    payload = job.small_payload
    if job.job_name in EVENT_JOBS and isinstance(payload, dict):
        event = unstamp_payload(payload)
        payload = {name: event[name] for name in _EVENT_ARGUMENTS if event.get(name)} or payload
    return preview_payload(payload, job.job_name)


def preview_payload(payload: Any, job_name: str = "") -> str:
    """Format a payload on one line, such as ``order_id=88412 size='large' card=…``."""
    masked = mask_payload(payload, job_name)
    text = masked if isinstance(masked, str) else _format_arguments(job_name, masked)
    return text if len(text) <= _PREVIEW_LENGTH else f"{text[:_PREVIEW_LENGTH]}…"


def mask_payload(payload: Any, job_name: str) -> dict[str, Any] | str:
    """Return what a list may show of a payload: its masked arguments by name, or else a text.

    An argument that is encrypted or in a file has the value ``...``. Encrypted arguments are shown
    only on the job's own page, so that nobody sees them by accident. ``payload`` is None if it was
    too large to load.
    """
    if not isinstance(payload, dict):
        return "…" if payload is None else str(mask(payload))
    payload = unstamp_payload(payload)
    hidden = encrypted_names(payload) | referenced_files(payload).keys()
    arguments = {name: None if name in hidden else value for name, value in payload.items()}
    with suppress(UndecodablePayload):
        arguments = decode_stored(arguments)
    # A Celery task's payload is its message. Show the call that it contains.
    if arguments.keys() == {"envelope", "body"} and (call := read_call(arguments)):
        return summarize(mask_secrets(call))
    # A task's hidden arguments have no names, so they can't be shown by name.
    show = mask_arguments if hidden else show_arguments
    masked = show(job_name, arguments)
    return {name: ... if name in hidden else value for name, value in masked.items()}


def _format_arguments(job_name: str, arguments: dict[str, Any]) -> str:
    """Format each argument with its name. For an email, show only its recipients."""
    if job_name in EMAIL_JOBS and "recipients" in arguments:
        if isinstance(recipients := arguments["recipients"], list):
            return ", ".join(map(str, recipients))
        arguments = {"recipients": recipients}
    return " ".join(
        f"{name}=…" if value is ... else f"{name}={_literal(value)}"
        for name, value in arguments.items()
    )


def _literal(value: Any) -> str:
    """Format a value so that it can be pasted into the search."""
    return value.isoformat() if isinstance(value, date | time) else repr(value)


def error_text(source: CompletedJob | JobAttempt, *, shows_payloads: bool) -> str:
    """Return the error class, plus the first line of the message if the user may see it."""
    message = display_message(source.error_message) if shows_payloads else ""
    first = message.strip().partition("\n")[0]
    return ": ".join(filter(None, (markup.short_class_name(source.error_class), first)))


def progress_text(job: ActiveJob, *, shows_payloads: bool) -> str:
    """Format the handler's latest progress, such as ``62%, 3,100 of 5,000 frames``.

    The message can contain private data, but the numbers can't.
    """
    progress = decode_progress(job.progress)
    if progress is None:
        return ""
    count = format_number(progress.current)
    if progress.total is not None:
        total = format_number(progress.total)
        count = _("%(count)s of %(total)s") % {"count": count, "total": total}
    if progress.percent is not None:
        count = _("%(percent)d%%, %(count)s") % {"percent": progress.percent, "count": count}
    return f"{count} {progress.message}".rstrip() if shows_payloads else count


def progress_bar(job: ActiveJob) -> SafeString:
    """Return a progress bar, or nothing if the total is unknown."""
    progress = decode_progress(job.progress)
    if progress is None or progress.percent is None:
        return SafeString()
    return format_html(
        '<svg class="pg-bar" aria-hidden="true"><rect width="{}%" height="100%"/></svg>',
        progress.percent,
    )


def running_for(job: ActiveJob, now: datetime) -> timedelta:
    """Return how long a running job's attempt has been running."""
    return now - (job.locked_at or now)


def format_run_time(job: CompletedJob) -> str:
    """Format the duration of a finished job's last attempt."""
    return duration(job.completed_at - job.locked_at) if job.locked_at else markup.NONE


def _error(job: ActiveJob | CompletedJob, details: RowDetails) -> SafeString:
    attempt = details.attempts.get(job.pk)
    source = job if isinstance(job, CompletedJob) else attempt
    text = error_text(source, shows_payloads=details.shows_payloads) if source else ""
    location = markup.error_location(attempt.end_of_traceback) if attempt else ""
    return format_html("{}<small>{}</small>", markup.shorten(text) or markup.NONE, location)


def _attempts(job: ActiveJob | CompletedJob, details: RowDetails) -> str:
    return f"{job.attempt} / {job.max_attempts}"


def _run_time(job: ActiveJob, details: RowDetails) -> SafeString:
    length = running_for(job, details.now)
    html = markup.time_with_tooltip(job.locked_at or details.now, duration(length))
    if is_unusual(length, details.usual.get(job.job_name)):
        return format_html('<span class="pg-alarm">{}</span>', html)
    return html


def _typical_run_time(job: ActiveJob, details: RowDetails) -> str:
    usual = details.usual.get(job.job_name)
    return duration(usual.median) if usual else markup.NONE


def _progress(job: ActiveJob, details: RowDetails) -> SafeString:
    text = progress_text(job, shows_payloads=details.shows_payloads)
    if not text:
        return SafeString(markup.NONE)
    return format_html("{}<small>{}</small>", progress_bar(job), markup.shorten(text))


def _worker(job: ActiveJob, details: RowDetails) -> SafeString:
    note = _("unresponsive") if job.locked_by in details.unresponsive else ""
    name = markup.NONE if details.is_limited else job.locked_by or markup.NONE
    return format_html("{}<small>{}</small>", name, note)


def _pending_reason(job: ActiveJob, details: RowDetails) -> str:
    return details.obstacles.get(job.pk, "")


def _gate(job: ActiveJob, details: RowDetails) -> str:
    return replace_hashed_ids(gate_label(job.held_by), details.tenant_names)


def _starts_in(job: ActiveJob, details: RowDetails) -> str:
    start = details.waits[job.pk].deadline if job.pk in details.waits else job.scheduled_at
    return markup.distance(start) if start else "–"


def _wait_name(job: ActiveJob, details: RowDetails) -> str:
    return markup.shorten(details.waits[job.pk].name) if job.pk in details.waits else markup.NONE


def _waiting_since(job: ActiveJob, details: RowDetails) -> str:
    return _ago(details.waits[job.pk].started_at) if job.pk in details.waits else markup.NONE


def _delay_reason(job: ActiveJob, details: RowDetails) -> str:
    """Say why a job isn't due yet: its wait, its last attempt, or its scheduled time."""
    if wait := details.waits.get(job.pk):
        return markup.shorten(describe_wait(wait))
    attempt = details.attempts.get(job.pk)
    if attempt is None:
        return _("scheduled for later")
    reason = attempt.error_message if details.shows_payloads else None
    if attempt.outcome == "snoozed" and attempt.error_class:
        # The retry of a Celery task.
        return markup.shorten(error_text(attempt, shows_payloads=details.shows_payloads))
    return ": ".join(filter(None, (str(attempt.get_outcome_display()), markup.shorten(reason))))


def _retried_step(job: ActiveJob, details: RowDetails) -> str:
    step = details.step_retries.get(job.pk)
    return markup.shorten(step.name) if step else markup.NONE


def _finished(job: CompletedJob, details: RowDetails) -> SafeString:
    return _ago(job.completed_at)


def _ago(instant: datetime) -> SafeString:
    # The time is markup, so the translated text around it is escaped separately.
    before, _mark, after = _("%(time)s ago").partition("%(time)s")
    return format_html("{}{}{}", before, markup.distance(instant), after)


def _state_detail(job: ActiveJob | CompletedJob, details: RowDetails) -> str:
    """Return the text below a job's state: a duration, a reason or an error."""
    if isinstance(job, CompletedJob):
        return _finished_detail(job, details)
    match job.status:
        case JobStatus.RUNNING:
            return _("for %(time)s") % {"time": duration(running_for(job, details.now))}
        case JobStatus.PENDING:
            return _pending_reason(job, details)
        case JobStatus.BLOCKED:
            return _("by %(gate)s") % {"gate": _gate(job, details)}
    if wait := details.waits.get(job.pk):
        return describe_wait(wait)
    is_retry = job.status == JobStatus.FAILED or job.pk in details.step_retries
    text = _("retries in %(time)s") if is_retry else _("starts in %(time)s")
    return text % {"time": duration(job.scheduled_at - details.now)}


def _finished_detail(job: CompletedJob, details: RowDetails) -> str:
    if job.status == JobStatus.COMPLETED:
        text = _("completed without running") if id_of_completing_job(job) else _("took %(time)s")
        return text % {"time": format_run_time(job)}
    return error_text(job, shows_payloads=details.shows_payloads)


def state_badge(
    status: str, *, is_waiting: bool = False, is_retrying_step: bool = False
) -> SafeString:
    """Return a state's label in its color."""
    state = list_state(status, is_waiting=is_waiting, is_retrying_step=is_retrying_step)
    color = JobStatus.FAILED if state == WorkflowState.STEP_RETRY else status
    html = '<span class="pg-state pg-{}" title="{}">{}</span>'
    return format_html(html, color, STATE_DESCRIPTIONS[state], state.label)


def _state(job: ActiveJob | CompletedJob, details: RowDetails) -> SafeString:
    badge = state_badge(
        job.status,
        is_waiting=job.pk in details.waits,
        is_retrying_step=job.pk in details.step_retries,
    )
    return format_html("{}<small>{}</small>", badge, markup.shorten(_state_detail(job, details)))


_STATE: Final = Column(gettext_lazy("State"), _state)
_ERROR: Final = Column(gettext_lazy("Error"), _error)
_ATTEMPTS: Final = Column(gettext_lazy("Attempts"), _attempts, _NUMBER_IF_WIDE)
_STARTS_IN: Final = Column(gettext_lazy("Starts in"), _starts_in, _NUMBER)
_DELAY_REASON: Final = Column(gettext_lazy("Reason"), _delay_reason)
_ENQUEUED: Final = Column(
    gettext_lazy("Enqueued"), lambda job, details: _ago(job.created_at), _NUMBER_IF_WIDE
)

#: The columns of jobs that have failed, and are now in any unfinished state.
RETRY_COLUMNS: Final = (_ERROR, _ATTEMPTS, _STATE)

#: The columns of each state, in addition to job, tenant and queue. None is the "All" tab.
COLUMNS: Final[Mapping[State | None, tuple[Column, ...]]] = {
    None: (_STATE, _ENQUEUED),
    JobStatus.RUNNING: (
        Column(gettext_lazy("Running for"), _run_time, _NUMBER),
        Column(gettext_lazy("Typical"), _typical_run_time, f"{_NUMBER_IF_WIDE} pg-quiet"),
        Column(gettext_lazy("Progress"), _progress),
        Column(gettext_lazy("Worker"), _worker, "pg-2"),
    ),
    JobStatus.PENDING: (
        Column(
            gettext_lazy("Pending for"),
            lambda job, details: markup.distance(job.scheduled_at),
            _NUMBER,
        ),
        Column(gettext_lazy("Waiting because"), _pending_reason),
        Column(gettext_lazy("Priority"), lambda job, details: job.priority, _NUMBER_IF_WIDE),
    ),
    JobStatus.SCHEDULED: (_STARTS_IN, _DELAY_REASON),
    JobStatus.RETRYABLE: (_STARTS_IN, _DELAY_REASON),
    WorkflowState.WAITING: (
        Column(gettext_lazy("Wait"), _wait_name, "pg-2"),
        _DELAY_REASON,
        Column(gettext_lazy("Since"), _waiting_since, _NUMBER),
        Column(gettext_lazy("Deadline in"), _starts_in, _NUMBER_IF_WIDE),
    ),
    JobStatus.FAILED: (
        _ERROR,
        _ATTEMPTS,
        Column(gettext_lazy("Retries in"), _STARTS_IN.cell, _NUMBER),
    ),
    WorkflowState.STEP_RETRY: (
        _ERROR,
        Column(gettext_lazy("Step"), _retried_step, "pg-2"),
        Column(gettext_lazy("Retries in"), _STARTS_IN.cell, _NUMBER),
    ),
    JobStatus.BLOCKED: (
        Column(gettext_lazy("Blocked by"), _gate),
        _ATTEMPTS,
        _ENQUEUED,
    ),
    JobStatus.COMPLETED: (
        Column(gettext_lazy("Duration"), lambda job, details: format_run_time(job), _NUMBER),
        Column(gettext_lazy("Finished"), _finished, _NUMBER_IF_WIDE),
    ),
    JobStatus.DEAD: (_ERROR, _ATTEMPTS, Column(gettext_lazy("Died"), _finished, _NUMBER_IF_WIDE)),
    JobStatus.CANCELLED: (
        Column(gettext_lazy("Reason"), _error),
        Column(gettext_lazy("Cancelled"), _finished, _NUMBER_IF_WIDE),
    ),
}
