"""The table of a job's steps, and of the messages that it has not received."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Final

from django.db.models import Case, F, Func, IntegerField, TextField, Value, When
from django.db.models.functions import Coalesce
from django.db.models.lookups import GreaterThan
from django.http import HttpRequest
from django.utils.text import Truncator

from ...arguments.payloads import decode_stored
from ...arguments.typed_text import display
from ...exceptions import EncryptionKeyMissing, UndecodablePayload
from ...handler.encryption import RESULT
from ...handler.steps.failures import MAX_DETAIL_BYTES
from ...handler.steps.values import StepCipher
from ...models.jobs import BaseJob
from ...models.steps import JobStep
from ...monitoring.jobs.steps import awaited_message_names, unread_messages
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy
from ..common.base import may_see_payloads
from ..common.links import admin_url
from ..common.markup import short_class_name, shorten
from ..common.pagers import Paged, Pager
from .actions import REDRIVE_FROM, SEND, StepAction
from .states import STATES, steps_with_state

#: A job can have a thousand large values. Read those up to this size, and show their beginnings.
_BYTES_READ: Final = 10_000

#: Only the message of an error is shown, but it is stored with its details.
_ERROR_BYTES_READ: Final = 2 * MAX_DETAIL_BYTES
_CHARACTERS_SHOWN: Final = 300

_MESSAGES_SHOWN: Final = 100

_KINDS: Final = {
    "step": "",
    "sleep": gettext_lazy("sleep"),
    "receive": gettext_lazy("message"),
    "job": gettext_lazy("job #%(id)s"),
    "batch": gettext_lazy("batch #%(id)s"),
    "patch": "",
}


@dataclass(frozen=True, slots=True)
class TimelineRow:
    """A step or a message.

    Attributes:
        color: The state whose color to use.
        value: Empty if there is none, or the user may not see payloads.
        redrive_url: Empty if the user can't redrive the job from here.
        note: Says that a replay raised a base class in place of the step's error, if it did.
    """

    at: datetime
    name: str
    kind: str
    state: str
    color: str
    value: str
    took: timedelta | None = None
    redrive_url: str = ""
    is_step: bool = False
    note: str = ""

    def waits_at(self, instant: datetime) -> bool:
        """Return whether this step had begun at ``instant``, and had not finished."""
        is_open = self.took is None or instant < self.at + self.took
        return self.is_step and self.at <= instant and is_open

    def has_advanced_since(self, instant: datetime) -> bool:
        """Return whether this step finished after ``instant``, or is a wait that began later."""
        if self.color == "completed" and self.took is not None:
            return self.at + self.took > instant
        # ``kind`` is empty for an ordinary step, so a step that has one is a wait.
        return self.is_step and bool(self.kind) and self.at > instant


def read_timeline(request: HttpRequest, job: BaseJob) -> Paged[TimelineRow]:
    """Return a job's steps in order, then a page of its unread messages."""
    shows = may_see_payloads(request)
    # A step's value is its error or else its result. It is read only if it isn't too large.
    steps = steps_with_state(job).defer("result", "error").alias(value=Coalesce("error", "result"))
    limit = Case(When(error=None, then=_BYTES_READ), default=_ERROR_BYTES_READ)
    stored = _select_value("value", shows=shows, limit=limit)
    rows = [_step_row(request, job, step) for step in steps.annotate(stored=stored)]
    unread = (
        unread_messages(job)
        .annotate(stored=_select_value("payload", shows=shows))
        .order_by("sent_at", "name")
        .values_list("sent_at", "sent_as", "name", "stored")
    )
    messages = Pager(request, _MESSAGES_SHOWN, "messages").read(unread)
    rows += [
        TimelineRow(
            at=sent_at,
            name=sent_as,
            kind=_("message"),
            state=_("unread"),
            color="pending",
            value=_format_value(job, name, stored),
        )
        for sent_at, sent_as, name, stored in messages
    ]
    return messages.with_rows(rows)


def _step_row(request: HttpRequest, job: BaseJob, step: Any) -> TimelineRow:
    """Return the row of a step that is annotated with its ``state`` and its ``stored`` value."""
    state, color = STATES[step.state]
    value_kind = "error" if step.status == "failed" else step.kind
    return TimelineRow(
        at=step.started_at,
        name=step.name,
        kind=str(_KINDS[step.kind]) % {"id": step.awaited_id},
        state=str(state),
        color=color,
        value=_format_value(job, step.name, step.stored, value_kind),
        took=step.finished_at - step.started_at if step.finished_at else None,
        redrive_url=action_url(request, job, REDRIVE_FROM, step.name),
        is_step=True,
        note=_describe_replayed_error(step),
    )


def _describe_replayed_error(step: JobStep) -> str:
    if not step.replayed_as:
        return ""
    text = _(
        "The latest replay couldn't find this error's class, and raised its base class %(base)s "
        "instead, which another except clause may have caught. Import the class in the job's "
        "module, and keep it importable under its former name."
    )
    return text % {"base": step.replayed_as}


def action_url(request: HttpRequest, job: BaseJob, action: StepAction, step: str = "") -> str:
    """Return the URL of an action on a step, or "" if the user can't take it now."""
    if job.status not in action.statuses or not action.is_allowed(request):
        return ""
    query = {"step": step} if step else {}
    return admin_url(request, job._meta.model_name, f"act-{action.name}", job.pk, **query)


def send_url(request: HttpRequest, job: BaseJob, wait: JobStep | None) -> str:
    """Return the URL that sends a job a message, named after the one that it is waiting for."""
    name = awaited_message_names(wait)[0] if wait and wait.kind == "receive" else ""
    return action_url(request, job, SEND, name)


def _select_value(column: str, *, shows: bool, limit: Any = _BYTES_READ) -> Any:
    """Select a value: null without the permission, and empty if it is too large."""
    if not shows:
        return Value(None, TextField())
    size = Func(column, function="octet_length", output_field=IntegerField())
    is_large = When(GreaterThan(size, limit), then=Value(""))
    return Case(is_large, default=F(column), output_field=TextField())


def _format_value(job: BaseJob, name: str, stored: str | None, kind: str = "message") -> str:
    """Decrypt and shorten the value of a step or a message for the table.

    ``stored`` comes from ``_select_value``. ``kind`` is the step's kind, "error" or "message".
    """
    if stored is None:
        return ""
    if not stored:
        return _("Too large to show here. Use manage.py pgjobs_show.")
    # Values are encrypted for their job and its tenant.
    owner = StepCipher(job.pk, job.tenant_id)
    try:
        value = owner.decrypt(name, stored)
        # A wait for jobs stores the outcome of each, whose result is encrypted separately.
        if kind in {"job", "batch"} and value:
            value = [
                [pk, *facts, RESULT.decrypt(pk, result), reason]
                for pk, *facts, result, reason in value
            ]
        value = value if kind == "error" else decode_stored(value)
    except (EncryptionKeyMissing, UndecodablePayload) as error:
        return str(error)
    if kind == "error":
        return shorten(f"{short_class_name(value['classes'][0])}: {value['message']}")
    return "" if value is None else Truncator(display(value)).chars(_CHARACTERS_SHOWN)
