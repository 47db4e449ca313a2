"""The circuit breaker admin: open, close and probe. Breakers are listed on the limits page."""

from __future__ import annotations

from typing import Any, ClassVar

from django.contrib import admin, messages
from django.db import models
from django.http import HttpRequest

from ...exceptions import OperationError, PermissionRequired
from ...models import Breaker
from ...operations.access.actors import has_permission
from ...shards import on_shard
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy
from ..common.base import ReadOnlyListPage
from ..confirmations.direct_actions import DirectAction, DirectActionAdmin, for_each
from ..lazy import views


@admin.register(Breaker)
class BreakerAdmin(DirectActionAdmin, ReadOnlyListPage):
    """The circuit breakers that jobs declare, with their state and the reason for it."""

    list_template = "pgjobs/limits.html"
    row_template = "pgjobs/breaker.html"
    pages: ClassVar[Any] = {
        "open": lambda: views.breaker_pages.OPEN.view,
        "close": lambda: views.breaker_pages.CLOSE.view,
    }
    actions = ("probe_breakers",)

    @property
    def direct_actions(self) -> dict[str, DirectAction]:
        actions = views.actions
        permission = actions.MANAGE_BREAKER
        return {
            "open_breakers": DirectAction(permission, for_each(actions.open_breaker)),
            "close_breakers": DirectAction(permission, for_each(actions.close_breaker)),
        }

    def read(self, request: HttpRequest) -> dict[str, Any]:
        return views.limit_pages.read_gates(self, request)

    def read_row(self, request: HttpRequest, row: Breaker) -> dict[str, Any]:
        return views.breaker_pages.read_breaker(self, request, row)

    def has_manage_permission(self, request: HttpRequest) -> bool:
        """Return whether the user may open, close and probe breakers."""
        return has_permission(request.user, views.actions.MANAGE_BREAKER)

    @admin.action(description=gettext_lazy("Probe selected breakers"), permissions=["manage"])
    def probe_breakers(self, request: HttpRequest, queryset: models.QuerySet[Breaker]) -> None:
        """Let a few jobs through each open breaker now."""
        for breaker in queryset:
            try:
                with on_shard(None):
                    views.breakers.probe_breaker(request.user, breaker.pk)
            except PermissionRequired:
                raise
            except OperationError as error:
                self.message_user(request, str(error), messages.WARNING)
            else:
                text = _("Breaker %(name)s now lets a few jobs through.") % {"name": breaker.label}
                text = views.tenancy.label_tenants(request, text)
                self.message_user(request, text, messages.SUCCESS)
