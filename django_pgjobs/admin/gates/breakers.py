"""The circuit breaker admin: open, close and probe. Breakers are listed on the limits page."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import Any, ClassVar, Final

from django.contrib import admin, messages
from django.db import models
from django.http import HttpRequest, HttpResponse
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from ...administration import operations
from ...administration.actors import User, may
from ...administration.probes import probe_breaker
from ...exceptions import OperationError, PermissionRequired
from ...models import Breaker
from ...observability.health import DEAD_WITHIN
from ..common.base import ReadOnlyAdmin
from ..common.lists import ListPage
from ..common.timeouts import with_timeout
from ..confirmations.base import Prompt, RowConfirmation
from ..confirmations.direct_actions import DirectAction, DirectActionAdmin, for_each
from ..errors import ErrorRow, read_errors
from .limits import COUNT_AT_MOST, describe_breakers, read_gates

_HOUR: Final = timedelta(hours=1)

#: The most job names whose errors a breaker's page reads.
_NAMES_AT_MOST: Final = 5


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


def _read_errors(request: HttpRequest, job_names: Sequence[str]) -> list[ErrorRow] | None:
    """Return the errors of a breaker's first jobs in the last hour, or None on a timeout."""
    rows: list[ErrorRow] = []
    for name in job_names[:_NAMES_AT_MOST]:
        found = read_errors(
            request,
            within=_HOUR,
            dead_for=DEAD_WITHIN,
            first_within=timedelta(days=7),
            job=name,
            bars=60,
            limit=5,
        )
        if found is None:
            return None
        rows += found
    return rows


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

    def change_view(
        self,
        request: HttpRequest,
        object_id: str,
        form_url: str = "",
        extra_context: dict[str, Any] | None = None,
    ) -> HttpResponse:
        """Show a breaker's state and buttons, and the recent errors of its jobs."""

        def read(breaker: Breaker) -> dict[str, Any]:
            lines = with_timeout(lambda: describe_breakers([breaker]))
            names = lines[0].job_names if lines else breaker.job_names
            sees_errors = may(request.user, "django_pgjobs.view_jobattempt")
            return {
                "title": _("Breaker %(name)s") % {"name": breaker.name},
                "breaker": breaker,
                "line": lines[0] if lines else None,
                "job_names": names,
                "sees_errors": sees_errors,
                "errors": _read_errors(request, names) if sees_errors else None,
                "may_manage": self.has_manage_permission(request),
                "counted": COUNT_AT_MOST,
            } | (extra_context or {})

        return self.show_row(request, object_id, "pgjobs/breaker.html", read)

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
