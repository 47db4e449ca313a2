"""The audit log admin. Its pages are in ``pages``."""

from __future__ import annotations

from typing import Any

from django.contrib import admin
from django.db import models
from django.db.models import Q
from django.http import HttpRequest, HttpResponse

from ...models import AuditEntry
from ...operations.access.tenants import tenant_scope
from ..common.base import ReadOnlyAdmin
from ..lazy import views


@admin.register(AuditEntry)
class AuditEntryAdmin(ReadOnlyAdmin):
    """Actions taken in the admin, by management commands and from Python, newest first."""

    django_pages = ("changelist", "change")

    def get_queryset(self, request: HttpRequest) -> models.QuerySet[Any]:
        """Return the entries that concern only the user's tenants."""
        entries = super().get_queryset(request)
        tenants = tenant_scope(request.user)
        if tenants is None:
            return entries
        # An empty list of tenants is a subset of every user's tenants. Show such an entry only to
        # the user who took the action.
        own_or_has_tenants = Q(actor=request.user.get_username()) | ~Q(tenants__within=[])
        return entries.filter(own_or_has_tenants, tenants__within=sorted(tenants))

    def changelist_view(self, request: HttpRequest, extra_context: Any = None) -> Any:
        return views.audit_pages.show_log(self, request)

    def changeform_view(
        self, request: HttpRequest, object_id: str | None = None, *args: Any, **kwargs: Any
    ) -> HttpResponse:
        return views.audit_pages.show_entry(self, request, object_id)
