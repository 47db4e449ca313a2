"""Admins of the two job tables. They share one list, and show a job whichever table it is in."""

from __future__ import annotations

from typing import Any, ClassVar

from django.contrib import admin
from django.core.exceptions import PermissionDenied
from django.db import models
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.urls import URLPattern, path
from django.utils.translation import gettext

from ...administration import operations
from ...models import ActiveJob, CompletedJob
from ...models.jobs import find_among
from ..common.base import LinkedAdmin, ReadOnlyAdmin, is_key, may_see_payloads
from ..common.home_link import add_overview_link
from ..confirmations.bulk import CANCEL, PURGE_FINISHED, PURGE_UNFINISHED, REDRIVE, RESCHEDULE
from ..confirmations.bulk_moves import MOVE
from ..confirmations.direct_actions import DirectAction, DirectActionAdmin
from ..job_names.pages import NAME_PAGES
from ..overview.page import overview_title
from ..steps.actions import STEP_ACTIONS
from .actions import ACTIONS
from .detail_page import show_job
from .list_page import show_jobs
from .search import IDS, SearchError, parse
from .tables import ungrouped


class JobAdmin(ReadOnlyAdmin):
    """Base class for both job tables."""

    #: Columns that require the permission to view payloads.
    private_fields: ClassVar[tuple[str, ...]]

    def get_queryset(self, request: HttpRequest) -> models.QuerySet[Any]:
        """Return the jobs that the user may view."""
        queryset = super().get_queryset(request)
        return queryset if may_see_payloads(request) else queryset.defer(*self.private_fields)

    def get_object(
        self, request: HttpRequest, object_id: str, from_field: str | None = None
    ) -> Any:
        """Return a job from this table only, for Django's history and delete views."""
        jobs = {self.model: ungrouped(self.get_queryset(request))}
        return find_among(jobs, int(object_id)) if is_key(self.model, object_id) else None

    def read_searched_ids(self, text: str) -> tuple[int, ...]:
        """Return the job ids that a search asks for, which identify its shard."""
        try:
            ids: tuple[int, ...] = parse(text).columns.get(IDS, ())
        except SearchError:
            return ()
        return ids

    def get_urls(self) -> list[URLPattern]:
        """Add a URL for each action on a single job."""
        actions = [
            path(
                f"<int:object_id>/{action.name}/",
                self._guarded(action.view),
                name=f"{self._url_prefix}_act-{action.name}",
            )
            for action in (*ACTIONS, *STEP_ACTIONS)
        ]
        return [*actions, *super().get_urls()]

    def changelist_view(
        self, request: HttpRequest, extra_context: dict[str, Any] | None = None
    ) -> Any:
        """Show the list of all jobs."""
        return show_jobs(self, request)

    def change_view(
        self,
        request: HttpRequest,
        object_id: str,
        form_url: str = "",
        extra_context: dict[str, Any] | None = None,
    ) -> HttpResponse:
        """Show a job. Its row cannot be edited."""
        if request.method == "POST":
            raise PermissionDenied
        return show_job(self, request, object_id)


def _count_problems(page: LinkedAdmin, request: HttpRequest) -> HttpResponse:
    """Return the title of the overview, such as "5 problems", for the admin's home page."""
    if not page.has_module_permission(request):
        raise PermissionDenied
    title = overview_title(request)
    return JsonResponse({"title": "" if title == gettext("Overview") else title})


@admin.register(ActiveJob)
class ActiveJobAdmin(DirectActionAdmin, JobAdmin):
    """Unfinished jobs."""

    pages = (CANCEL.page, RESCHEDULE.page, MOVE.page, PURGE_UNFINISHED.page, *NAME_PAGES)
    direct_actions: ClassVar[Any] = {
        "cancel_jobs": DirectAction(operations.CANCEL_JOB, operations.cancel)
    }
    private_fields = ("payload", "meta", "inspection")

    def __init__(self, model: type[models.Model], admin_site: admin.AdminSite) -> None:
        super().__init__(model, admin_site)
        add_overview_link(admin_site)

    def get_urls(self) -> list[URLPattern]:
        """Add the URL of the problem count."""
        view = self._guarded(_count_problems)
        return [path("problems/", view, name=f"{self._url_prefix}_problems"), *super().get_urls()]


@admin.register(CompletedJob)
class CompletedJobAdmin(DirectActionAdmin, JobAdmin):
    """Completed, dead and cancelled jobs."""

    pages = (REDRIVE.page, PURGE_FINISHED.page)
    direct_actions: ClassVar[Any] = {
        "redrive_jobs": DirectAction(operations.REDRIVE_JOB, operations.redrive)
    }
    private_fields = ("payload", "meta", "result", "error_message", "log")
