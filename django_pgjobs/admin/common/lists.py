"""The base class of lists that use their own template instead of Django's change list."""

from __future__ import annotations

from typing import Any

from django.contrib.admin.utils import unquote
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse
from django.utils.text import capfirst

from ..lazy import views
from .base import ExtraPagesAdmin, ReadOnlyAdmin


class ListPage(ExtraPagesAdmin):
    """A list with its own template. Admin actions are posted to it as usual."""

    #: Extends ``pgjobs/page.html``.
    list_template: str

    def changelist_view(
        self, request: HttpRequest, extra_context: dict[str, Any] | None = None
    ) -> Any:
        """Show the list, or run an action."""
        if request.method == "POST":
            return super().changelist_view(request, extra_context)
        if not self.has_view_permission(request):
            raise PermissionDenied
        context = {
            "title": capfirst(self.opts.verbose_name_plural),
            "parents": (),
            **self.read(request),
            **(extra_context or {}),
        }
        response: HttpResponse = self.render(request, self.list_template, **context)
        return response

    def read(self, request: HttpRequest) -> dict[str, Any]:
        """Return the template context."""
        raise NotImplementedError


class ReadOnlyListPage(ReadOnlyAdmin, ListPage):
    """A list in which each row has a read-only page."""

    row_template: str

    def change_view(
        self,
        request: HttpRequest,
        object_id: str,
        form_url: str = "",
        extra_context: dict[str, Any] | None = None,
    ) -> HttpResponse:
        """Show a row."""
        if request.method == "POST" or not self.has_view_permission(request):
            raise PermissionDenied
        row = self.get_object(request, unquote(object_id))
        if row is None:
            return views.missing_rows.redirect_from_missing(self, request, unquote(object_id))
        if not self.has_view_permission(request, row):
            raise PermissionDenied
        context = self.read_row(request, row) | (extra_context or {})
        return self.render(request, self.row_template, **context)

    def read_row(self, request: HttpRequest, row: Any) -> dict[str, Any]:
        """Return the template context of a row, including the title."""
        raise NotImplementedError
