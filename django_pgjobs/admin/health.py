"""The database health page: findings, and the SQL that fixes them."""

from __future__ import annotations

from typing import Any

from django.contrib import admin
from django.http import HttpRequest, HttpResponse

from ..conf import get_connection
from ..models import DatabaseState
from ..utils.translation import gettext as _
from ..utils.translation import ngettext
from .common.base import ReadOnlyAdmin, may_see_payloads
from .lazy import views


@admin.register(DatabaseState)
class DatabaseStateAdmin(ReadOnlyAdmin):
    """The results of the maintenance process's last database check. There is no list or form."""

    django_pages = ("changelist",)

    def changelist_view(self, request: HttpRequest, extra_context: Any = None) -> HttpResponse:
        """Show the findings and the list of checks."""
        self.require_view(request)
        connection = get_connection()
        writes = views.disruptions.check_writes(connection)
        # While writes are refused, the stored checks are outdated, and a standby can't read them.
        if writes.findings:
            state = None
            checks = [writes]
        else:
            state = views.database_state.read_database_state(connection)
            checks = views.doctor.check_database(state) if state else []
        findings = [finding for check in checks for finding in check.findings]
        return self.render(
            request,
            "pgjobs/health.html",
            title=_title(len(findings)) if checks else _("Health"),
            crumb=_("Health"),
            parents=(),
            checks=checks,
            age=state and state.age,
            findings=findings,
            may_see_payloads=may_see_payloads(request),
        )


def _title(findings: int) -> str:
    if not findings:
        return _("The database is healthy")
    text = ngettext("%(count)d database finding", "%(count)d database findings", findings)
    return text % {"count": findings}
