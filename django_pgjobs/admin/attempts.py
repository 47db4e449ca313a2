"""Admin of unsuccessful attempts: a list with links to their jobs."""

from __future__ import annotations

from datetime import timedelta
from typing import Any, ClassVar

from django.contrib import admin, messages
from django.db import models
from django.http import HttpRequest
from django.utils.html import format_html
from django.utils.safestring import SafeString

from ..models import JobAttempt
from ..operations.access.tenants import tenant_scope
from ..utils.translation import gettext_lazy as _
from .common.base import ReadOnlyAdmin
from .common.links import admin_url, is_on_site
from .lazy import views


@admin.register(JobAttempt)
class JobAttemptAdmin(ReadOnlyAdmin):
    """The list of attempts. The details of an attempt are on its job's page.

    The model's primary key, the fencing token, has no index, so a detail page would have to scan
    the whole history.
    """

    list_display = (
        "job_id",
        "job_name",
        "attempt",
        "outcome",
        "error_class",
        "started",
        "duration",
        "queue_name",
        "worker_id",
        "claim",
    )
    list_display_links = None
    ordering = ("-job_id", "-claim")
    sortable_by = ()
    search_fields = ("job_id",)
    search_help_text = _("Search by job id.")
    change_list_template = "pgjobs/list.html"

    django_pages = ("changelist",)
    pages: ClassVar[Any] = {"errors": lambda: views.errors.show_error_groups}

    #: Columns that the list never reads.
    private_fields: ClassVar[tuple[str, ...]] = ("error_message", "traceback", "log")

    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> Any:
        return views.changelists.AttemptChangeList

    def changelist_view(self, request: HttpRequest, extra_context: Any = None) -> Any:
        """Show the list, with a link to the error groups."""
        links = [(f"admin:{self._url_prefix}_errors", _("Error groups"))]
        return super().changelist_view(request, {"links": links} | (extra_context or {}))

    def get_search_results(
        self, request: HttpRequest, queryset: models.QuerySet[Any], search_term: str
    ) -> tuple[models.QuerySet[Any], bool]:
        try:
            # Django also calls this when the search box is empty.
            lookup = {"job_id": views.search.read_id(search_term)} if search_term else {}
            return queryset.filter(**lookup), False
        except views.search.SearchError as error:
            self.message_user(request, str(error), messages.WARNING)
            return queryset.none(), False

    def get_list_display(self, request: HttpRequest) -> Any:
        """Link to the jobs, and hide workers from users who are limited to some tenants."""
        is_limited = tenant_scope(request.user) is not None
        others = [name for name in self.list_display[1:] if name != "worker_id" or not is_limited]
        # Either table's page finds the job. The layout unlinks it if the user may view neither.
        model = "activejob" if is_on_site(request, "activejob") else "completedjob"

        @admin.display(description=_("job id"))
        def link(attempt: JobAttempt) -> SafeString:
            url = admin_url(request, model, "change", attempt.job_id)
            return format_html('<a href="{}">{}</a>', url, attempt.job_id)

        return (link, *others)

    @admin.display(description=_("started at"))
    def started(self, attempt: JobAttempt) -> str:
        """Return the start with its seconds, which Django's formats leave out."""
        return views.markup.format_local_time(attempt.started_at)

    @admin.display(description=_("duration"))
    def duration(self, attempt: JobAttempt) -> str:
        """Return how long the attempt took, such as ``12.345 s``."""
        length = attempt.finished_at - attempt.started_at
        if length < timedelta(minutes=1):
            return _("%(seconds).3f s") % {"seconds": length.total_seconds()}
        return str(length - timedelta(microseconds=length.microseconds))
