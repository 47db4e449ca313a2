"""Columns of the lists of jobs, by state.

Values of rows are text, never markup: ``format_html`` escapes each of its arguments.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from django.utils.formats import number_format
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from ...definitions.arguments.encryption import encrypted_names
from ...definitions.arguments.files import files_of
from ...definitions.arguments.payloads import decode_stored
from ...definitions.attempts.progress import progress_of
from ...exceptions import UndecodablePayload
from ...observability.durations import duration
from ...states import JobStatus
from ..common.markup import NONE, distance, moment
from .facts import Facts, is_unusual

#: Characters of the arguments that a list shows.
_PREVIEW: Final = 100

_RIGHT: Final = "pg-num"
_RIGHT_2: Final = "pg-num pg-2"


@dataclass(frozen=True, slots=True)
class Column:
    """A column.

    Attributes:
        label: of its head.
        cell: returns what it shows of a job.
        css: classes; those of ``pg-2`` and ``pg-3`` fall away on narrow pages.
    """

    label: Any
    cell: Callable[[Any, Facts], Any]
    css: str = ""


def preview(payload: Any) -> str:
    """Return arguments in a line, as ``order_id=88412 size='large' card=…``.

    Encrypted ones are for the page of their job, where nobody sees them in passing.

    Args:
        payload: of a job, as the ORM has read it; None if it is too large for a list.
    """
    if not isinstance(payload, dict):
        return "…" if payload is None else str(payload)[:_PREVIEW]
    hidden = encrypted_names(payload) | files_of(payload).keys()
    try:
        shown = decode_stored(
            {name: None if name in hidden else value for name, value in payload.items()}
        )
    except UndecodablePayload:
        return str(payload)[:_PREVIEW]
    text = " ".join(
        f"{name}=…" if name in hidden else f"{name}={value!r}" for name, value in shown.items()
    )
    return text if len(text) <= _PREVIEW else f"{text[:_PREVIEW]}…"


def short_class(path: str | None) -> str:
    """Return the name of an exception's class without its module."""
    return (path or "").rpartition(".")[2]


def error_text(source: Any, *, shows_payloads: bool) -> str:
    """Return the class of an error, and the first line of its message for those who may see it."""
    message = source.error_message if shows_payloads else None
    first = (message or "").partition("\n")[0]
    return ": ".join(filter(None, (short_class(source.error_class), first)))


def progress_text(job: Any, *, shows_payloads: bool) -> str:
    """Return the progress that the handler reported last, as ``62 %, 3,100 of 5,000 frames``.

    Its words may hold private data, its figures do not.
    """
    progress = progress_of(job.progress)
    if progress is None:
        return ""
    count = number_format(progress.current, force_grouping=True)
    if progress.total is not None:
        total = number_format(progress.total, force_grouping=True)
        count = _("%(count)s of %(total)s") % {"count": count, "total": total}
    if progress.percent is not None:
        count = _("%(percent)d %%, %(count)s") % {"percent": progress.percent, "count": count}
    return f"{count} {progress.message}".rstrip() if shows_payloads else count


def progress_bar(job: Any) -> SafeString:
    """Return a bar for the part that is done; nothing where the total is not known."""
    progress = progress_of(job.progress)
    if progress is None or progress.percent is None:
        return SafeString()
    return format_html(
        '<svg class="pg-bar" aria-hidden="true"><rect width="{}%" height="100%"/></svg>',
        progress.percent,
    )


def _error(job: Any, facts: Facts) -> SafeString:
    attempt = facts.attempts.get(job.pk)
    source = job if hasattr(job, "error_class") else attempt
    text = error_text(source, shows_payloads=facts.shows_payloads) if source else ""
    return format_html("{}<small>{}</small>", text or NONE, facts.place_of(job))


def _attempts(job: Any, facts: Facts) -> str:
    return f"{job.attempt} / {job.max_attempts}"


def _run_time(job: Any, facts: Facts) -> SafeString:
    time = facts.now - job.locked_at
    shown = moment(job.locked_at, duration(time))
    if is_unusual(time, facts.usual.get(job.job_name)):
        return format_html('<span class="pg-alarm">{}</span>', shown)
    return shown


def _usual(job: Any, facts: Facts) -> str:
    usual = facts.usual.get(job.job_name)
    return duration(usual.median) if usual else NONE


def _progress(job: Any, facts: Facts) -> SafeString:
    text = progress_text(job, shows_payloads=facts.shows_payloads)
    return (
        format_html("{}<small>{}</small>", progress_bar(job), text) if text else SafeString(NONE)
    )


def _worker(job: Any, facts: Facts) -> SafeString:
    silent = _("silent") if job.locked_by in facts.silent else ""
    name = NONE if facts.is_limited else job.locked_by or NONE
    return format_html("{}<small>{}</small>", name, silent)


def _obstacle(job: Any, facts: Facts) -> str:
    return facts.obstacles.get(job.pk, "")


def _delay(job: Any, facts: Facts) -> str:
    attempt = facts.attempts.get(job.pk)
    if attempt is None:
        return _("scheduled for later")
    reason = attempt.error_message if facts.shows_payloads else None
    return ": ".join(filter(None, (str(attempt.get_outcome_display()), reason)))


def _took(job: Any, facts: Facts) -> str:
    return duration(job.completed_at - job.locked_at) if job.locked_at else NONE


def _ended(job: Any, facts: Facts) -> SafeString:
    return ago(job.completed_at)


def ago(instant: Any) -> SafeString:
    """Return how long ago an instant was."""
    # One part of the sentence is markup, so the sentence is too.
    before, _mark, after = _("%(time)s ago").partition("%(time)s")
    return format_html("{}{}{}", before, distance(instant), after)


def state_detail(job: Any, facts: Facts) -> Any:
    """Return the detail beside the state of a job: how long, why, or which error."""
    match job.status:
        case JobStatus.RUNNING:
            return _("for %(time)s") % {"time": duration(facts.now - job.locked_at)}
        case JobStatus.PENDING:
            return _obstacle(job, facts)
        case JobStatus.BLOCKED:
            return _("by %(gate)s") % {"gate": job.held_by}
        case JobStatus.COMPLETED:
            return _("in %(time)s") % {"time": _took(job, facts)}
        case JobStatus.DEAD | JobStatus.CANCELLED:
            return error_text(job, shows_payloads=facts.shows_payloads)
    return _("in %(time)s") % {"time": duration(job.scheduled_at - facts.now)}


def state_badge(status: str) -> SafeString:
    """Return a state in its colour."""
    return format_html('<span class="pg-state pg-{}">{}</span>', status, JobStatus(status).label)


def _state(job: Any, facts: Facts) -> SafeString:
    return format_html("{}<small>{}</small>", state_badge(job.status), state_detail(job, facts))


_ERROR: Final = Column(gettext_lazy("Error"), _error)
_ATTEMPTS: Final = Column(gettext_lazy("Attempts"), _attempts, _RIGHT_2)
_STARTS_IN: Final = Column(
    gettext_lazy("Starts in"), lambda job, facts: distance(job.scheduled_at), _RIGHT
)
_WHY: Final = Column(gettext_lazy("Why"), _delay)
_ENQUEUED: Final = Column(
    gettext_lazy("Enqueued"), lambda job, facts: ago(job.created_at), _RIGHT_2
)

#: Columns beside job, tenant and queue; None for the list of all.
COLUMNS: Final[Mapping[JobStatus | None, tuple[Column, ...]]] = {
    None: (Column(gettext_lazy("State"), _state), _ENQUEUED),
    JobStatus.RUNNING: (
        Column(gettext_lazy("Runs for"), _run_time, _RIGHT),
        Column(gettext_lazy("Usually"), _usual, f"{_RIGHT_2} pg-quiet"),
        Column(gettext_lazy("Progress"), _progress),
        Column(gettext_lazy("Worker"), _worker, "pg-2"),
    ),
    JobStatus.PENDING: (
        Column(gettext_lazy("Pending for"), lambda job, facts: distance(job.scheduled_at), _RIGHT),
        Column(gettext_lazy("Why not yet"), _obstacle),
        Column(gettext_lazy("Priority"), lambda job, facts: job.priority, _RIGHT_2),
    ),
    JobStatus.SCHEDULED: (_STARTS_IN, _WHY),
    JobStatus.RETRYABLE: (_STARTS_IN, _WHY),
    JobStatus.FAILED: (
        _ERROR,
        _ATTEMPTS,
        Column(
            gettext_lazy("Next attempt in"),
            lambda job, facts: distance(job.scheduled_at),
            _RIGHT,
        ),
    ),
    JobStatus.BLOCKED: (
        Column(gettext_lazy("Waits for"), lambda job, facts: job.held_by),
        _ENQUEUED,
    ),
    JobStatus.COMPLETED: (
        Column(gettext_lazy("Took"), _took, _RIGHT),
        Column(gettext_lazy("Finished"), _ended, _RIGHT_2),
    ),
    JobStatus.DEAD: (_ERROR, _ATTEMPTS, Column(gettext_lazy("Died"), _ended, _RIGHT_2)),
    JobStatus.CANCELLED: (
        Column(gettext_lazy("Reason"), _error),
        Column(gettext_lazy("Cancelled"), _ended, _RIGHT_2),
    ),
}
