"""Admins of the two job tables. They share one list, and show a job whichever table it is in."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, ClassVar, Final

from django.contrib import admin
from django.core.exceptions import PermissionDenied
from django.db import models
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.urls import URLPattern, path

from ...models import ActiveJob, CompletedJob
from ...models.jobs import find_job_in
from ...utils.translation import gettext
from ..common.base import ExtraPagesAdmin, ReadOnlyAdmin, is_valid_pk, may_see_payloads
from ..common.home_link import add_overview_link
from ..common.shards import View
from ..confirmations.direct_actions import DirectAction, DirectActionAdmin
from ..lazy import views

#: The actions on a single job, by URL. The first one that applies is a job's primary button.
JOB_ACTIONS: Final[dict[str, Callable[[], Any]]] = {
    "redrive": lambda: views.job_actions.REDRIVE,
    "run": lambda: views.job_actions.RUN,
    "inspect": lambda: views.job_actions.INSPECT,
    "cancel": lambda: views.job_actions.CANCEL,
    "force-stop": lambda: views.job_actions.FORCE_STOP,
    "run-again": lambda: views.job_actions.RUN_AGAIN,
    "reschedule": lambda: views.job_actions.RESCHEDULE,
    "priority": lambda: views.job_actions.PRIORITY,
    "clone": lambda: views.job_actions.CLONE,
    "send": lambda: views.step_actions.SEND,
    "redrive-from": lambda: views.step_actions.REDRIVE_FROM,
}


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
        jobs = {self.model: views.tables.without_group_by(self.get_queryset(request))}
        return find_job_in(jobs, int(object_id)) if is_valid_pk(self.model, object_id) else None

    def read_searched_ids(self, text: str) -> tuple[int, ...]:
        """Return the job ids that a search asks for, which identify its shard."""
        try:
            ids: tuple[int, ...] = views.search.parse(text).columns.get(views.search.ID_LOOKUP, ())
        except views.search.SearchError:
            return ()
        return ids

    def get_urls(self) -> list[URLPattern]:
        """Add a URL for each action on a single job."""
        actions = [
            path(
                f"<int:object_id>/{name}/",
                self._guarded(partial(_find_action, name)),
                name=f"{self._url_prefix}_act-{name}",
            )
            for name in JOB_ACTIONS
        ]
        return [*actions, *super().get_urls()]

    def changelist_view(self, request: HttpRequest, extra_context: Any = None) -> Any:
        """Show the list of all jobs."""
        return views.job_list.show_jobs(self, request)

    def change_view(self, request: HttpRequest, object_id: str, *args: Any, **kwargs: Any) -> Any:
        """Show a job. Its row cannot be edited."""
        if request.method == "POST":
            raise PermissionDenied
        return views.job_detail.show_job(self, request, object_id)


def _find_action(name: str) -> View:
    view: View = JOB_ACTIONS[name]().view
    return view


def _count_problems(page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
    """Return the title of the overview, such as "5 problems", for the admin's home page."""
    if not page.has_module_permission(request):
        raise PermissionDenied
    title = views.overview.overview_title(request)
    return JsonResponse({"title": "" if title == gettext("Overview") else title})


@admin.register(ActiveJob)
class ActiveJobAdmin(DirectActionAdmin, JobAdmin):
    """Unfinished jobs."""

    pages: ClassVar[Any] = {
        "cancel": lambda: views.bulk.CANCEL.view,
        "reschedule": lambda: views.bulk.RESCHEDULE.view,
        "replay": lambda: views.bulk.REPLAY.view,
        "move": lambda: views.bulk.MOVE.view,
        "purge": lambda: views.bulk.PURGE_UNFINISHED.view,
        "names": lambda: views.name_pages.show_names,
        "name": lambda: views.name_pages.show_name,
        "pause-job": lambda: views.name_actions.PAUSE_JOB.view,
        "change-pause-job": lambda: views.name_actions.CHANGE_PAUSE.view,
        "resume-job": lambda: views.name_actions.RESUME_JOB.view,
        "problems": lambda: _count_problems,
        "enqueue": lambda: views.name_actions.ENQUEUE.view,
    }
    private_fields = ("payload", "meta", "inspection")

    def __init__(self, model: type[models.Model], admin_site: admin.AdminSite) -> None:
        super().__init__(model, admin_site)
        add_overview_link(admin_site)

    @property
    def direct_actions(self) -> dict[str, DirectAction]:
        return {"cancel_jobs": DirectAction(views.actions.CANCEL_JOB, views.actions.cancel)}


@admin.register(CompletedJob)
class CompletedJobAdmin(DirectActionAdmin, JobAdmin):
    """Completed, dead and cancelled jobs."""

    pages: ClassVar[Any] = {
        "redrive": lambda: views.bulk.REDRIVE.view,
        "purge": lambda: views.bulk.PURGE_FINISHED.view,
    }
    private_fields = ("payload", "meta", "result", "error_message", "log", "cause_gate")

    @property
    def direct_actions(self) -> dict[str, DirectAction]:
        return {"redrive_jobs": DirectAction(views.actions.REDRIVE_JOB, views.actions.redrive)}
