"""The circuit breaker admin: open, close and probe. Breakers are listed on the limits page."""

from __future__ import annotations

from typing import Any, ClassVar, Final

from django.contrib import admin, messages
from django.db import models
from django.http import HttpRequest
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from ...administration import operations
from ...administration.actors import User, may
from ...administration.probes import probe_breaker
from ...exceptions import OperationError, PermissionRequired
from ...models import Breaker
from ..common.base import ReadOnlyAdmin
from ..common.columns import moment
from ..common.lists import ListPage
from ..confirmations.base import Prompt, RowConfirmation
from ..confirmations.direct_actions import DirectAction, DirectActionAdmin, for_each
from .limits import read_gates


def _open_prompt(breaker: Breaker) -> Prompt:
    effect = _("These jobs will be blocked until the breaker is closed manually: %(jobs)s.")
    return Prompt(
        title=_("Open breaker %(name)s?") % {"name": breaker.name},
        paragraphs=[effect % {"jobs": ", ".join(breaker.job_names)}],
        button=_("Open breaker"),
    )


def _open(user: User, breaker: Breaker, reason: str) -> str:
    operations.open_breaker(user, breaker.pk, reason=reason)
    return _("Breaker %(name)s is open.") % {"name": breaker.name}


def _close_prompt(breaker: Breaker) -> Prompt:
    return Prompt(
        title=_("Close breaker %(name)s?") % {"name": breaker.name},
        paragraphs=[
            _("All jobs that it blocks will start as fast as the workers can take them."),
            _("To test the service first, probe the breaker instead. That runs only a few jobs."),
        ],
        button=_("Close breaker"),
    )


def _close(user: User, breaker: Breaker, reason: str) -> str:
    operations.close_breaker(user, breaker.pk, reason=reason)
    return _("Breaker %(name)s is closed.") % {"name": breaker.name}


OPEN: Final = RowConfirmation(
    name="open",
    permission=operations.MANAGE_BREAKER,
    prompt=_open_prompt,
    run=_open,
    is_dangerous=True,
)
CLOSE: Final = RowConfirmation(
    name="close", permission=operations.MANAGE_BREAKER, prompt=_close_prompt, run=_close
)


@admin.register(Breaker)
class BreakerAdmin(DirectActionAdmin, ReadOnlyAdmin, ListPage):
    """The circuit breakers that jobs declare, with their state and the reason for it."""

    list_template = "pgjobs/limits.html"
    read = read_gates
    pages = (OPEN.page, CLOSE.page)
    actions = ("probe_breakers",)
    direct_actions: ClassVar[Any] = {
        "open_breakers": DirectAction(OPEN.permission, for_each(operations.open_breaker)),
        "close_breakers": DirectAction(CLOSE.permission, for_each(operations.close_breaker)),
    }
    fields = (
        "name",
        "state",
        "reason",
        "changed",
        "changed_by",
        "retry",
        "jobs_text",
        "failure_ratio",
        "minimum",
        "period",
        "cooldown",
        "probes",
    )

    changed = moment("changed_at", gettext_lazy("changed at"))
    retry = moment("retry_at", gettext_lazy("next probe"))

    @admin.display(description=gettext_lazy("jobs"))
    def jobs_text(self, breaker: Breaker) -> str:
        """Return the job names or, for one key of a keyed breaker, its parent breaker."""
        if breaker.keyed_by is not None:
            return _("Jobs of %(breaker)s with this key") % {"breaker": breaker.keyed_by}
        return ", ".join(breaker.job_names)

    def has_manage_permission(self, request: HttpRequest) -> bool:
        """Return whether the user may open, close and probe breakers."""
        return may(request.user, operations.MANAGE_BREAKER)

    @admin.action(description=gettext_lazy("Probe selected breakers"), permissions=["manage"])
    def probe_breakers(self, request: HttpRequest, queryset: models.QuerySet[Breaker]) -> None:
        """Let a few jobs through each open breaker now."""
        for breaker in queryset:
            try:
                probe_breaker(request.user, breaker.pk)
            except PermissionRequired:
                raise
            except OperationError as error:
                self.message_user(request, str(error), messages.WARNING)
            else:
                text = _("Breaker %(name)s now lets a few jobs through.") % {"name": breaker.name}
                self.message_user(request, text, messages.SUCCESS)
