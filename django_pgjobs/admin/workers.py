"""The worker admin. Its pages are in ``worker_pages``."""

from __future__ import annotations

from typing import Any, ClassVar

from django.contrib import admin, messages
from django.db import models
from django.http import HttpRequest

from ..models import JobWorker
from ..operations.access.actors import has_permission
from ..shards import on_shard
from ..utils.translation import gettext as _
from ..utils.translation import gettext_lazy
from .common.base import ReadOnlyListPage
from .lazy import views


@admin.register(JobWorker)
class JobWorkerAdmin(ReadOnlyListPage):
    """Running workers, and dead ones that the maintenance process has not removed yet."""

    list_template = "pgjobs/workers.html"
    row_template = "pgjobs/worker.html"
    pages: ClassVar[Any] = {
        "drain": lambda: views.worker_pages.DRAIN.view,
        "run": lambda: views.worker_pages.RECOVER.view,
    }
    actions = ("resume_workers",)

    def read(self, request: HttpRequest) -> dict[str, Any]:
        return views.worker_pages.read_list(self, request)

    def read_row(self, request: HttpRequest, row: JobWorker) -> dict[str, Any]:
        return views.worker_pages.read_worker(self, request, row)

    def has_manage_permission(self, request: HttpRequest) -> bool:
        """Return whether the user may drain, resume and recover workers."""
        return has_permission(request.user, views.workers.MANAGE_WORKER)

    @admin.action(description=gettext_lazy("Resume selected workers"), permissions=["manage"])
    def resume_workers(self, request: HttpRequest, queryset: models.QuerySet[JobWorker]) -> None:
        """Let draining workers claim jobs again."""
        if not queryset:
            self.message_user(request, _("That worker has exited."), messages.WARNING)
        for worker in queryset:
            with on_shard(None):
                views.workers.resume_worker(request.user, worker.pk)
            views.worker_pages.report_resumed(self, request, worker)
