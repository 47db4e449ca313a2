"""Admin of circuit breakers: open, close and probe them. The page of limits lists them."""

from __future__ import annotations

from typing import Any, ClassVar, Final

from django.contrib import admin, messages
from django.db import models
from django.http import HttpRequest
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from ...administration import operations
from ...administration.actors import may
from ...administration.probes import probe_breaker
from ...exceptions import OperationError, PermissionRequired
from ...models import Breaker
from ..common.base import ReadOnlyAdmin
from ..common.columns import moment
from ..common.lists import ListPage
from ..confirmations.direct_actions import DirectAction, DirectActionAdmin, for_each
from ..confirmations.single import Asked, Question
from .limits import read_holds


def _ask_open(breaker: Breaker) -> Asked:
    return Asked(
        title=_("Open the breaker %(name)s?") % {"name": breaker.name},
        sentences=(
            _("None of its jobs is claimed until somebody closes it: %(jobs)s.")
            % {"jobs": ", ".join(breaker.job_names)},
        ),
        button=_("Open it"),
        is_dangerous=True,
    )


def _open(user: Any, breaker: Breaker, reason: str) -> str:
    operations.open_breaker(user, breaker.pk, reason=reason)
    return _("The breaker %(name)s is open.") % {"name": breaker.name}


def _ask_close(breaker: Breaker) -> Asked:
    return Asked(
        title=_("Close the breaker %(name)s?") % {"name": breaker.name},
        sentences=(
            _("All the jobs that it holds back run as fast as the workers can."),
            _("To find out whether that goes well, probe it instead: it lets some through first."),
        ),
        button=_("Close it"),
    )


def _close(user: Any, breaker: Breaker, reason: str) -> str:
    operations.close_breaker(user, breaker.pk, reason=reason)
    return _("The breaker %(name)s is closed.") % {"name": breaker.name}


OPEN: Final = Question(
    name="open", permission=operations.MANAGE_BREAKER, describe=_ask_open, act=_open
)
CLOSE: Final = Question(
    name="close", permission=operations.MANAGE_BREAKER, describe=_ask_close, act=_close
)


@admin.register(Breaker)
class BreakerAdmin(DirectActionAdmin, ReadOnlyAdmin, ListPage):
    """The breakers that jobs declare, with their state and its reason."""

    list_template = "pgjobs/limits.html"
    read = read_holds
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
    retry = moment("retry_at", gettext_lazy("probes from"))

    @admin.display(description=gettext_lazy("jobs"))
    def jobs_text(self, breaker: Breaker) -> str:
        """Return the names of the jobs; of a key, whose it is."""
        if breaker.keyed_by is not None:
            return _("Those of %(breaker)s with this key") % {"breaker": breaker.keyed_by}
        return ", ".join(breaker.job_names)

    def has_manage_permission(self, request: HttpRequest) -> bool:
        """Return whether the user may open, close and probe breakers."""
        return may(request.user, operations.MANAGE_BREAKER)

    @admin.action(description=gettext_lazy("Probe selected breakers"), permissions=["manage"])
    def probe_breakers(self, request: HttpRequest, queryset: models.QuerySet[Any]) -> None:
        """Let some jobs of open breakers through now."""
        for breaker in queryset:
            try:
                probe_breaker(request.user, breaker.pk)
            except PermissionRequired:
                raise
            except OperationError as error:
                self.message_user(request, str(error), messages.WARNING)
            else:
                text = _("The breaker %(name)s lets some jobs through.") % {"name": breaker.name}
                self.message_user(request, text, messages.SUCCESS)
