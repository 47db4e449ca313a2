"""The batch admin. Its pages are in ``batch_pages``."""

from __future__ import annotations

from typing import Any, ClassVar

from django.contrib import admin
from django.db.models import QuerySet
from django.http import HttpRequest

from ...models import JobBatch
from ..common.base import ListPage, ReadOnlyAdmin
from ..lazy import views


@admin.register(JobBatch)
class JobBatchAdmin(ReadOnlyAdmin, ListPage):
    """Batches, newest first. To list a batch's jobs, search for ``batch:ID``."""

    list_template = "pgjobs/batches.html"
    pages: ClassVar[Any] = {"cancel": lambda: views.batch_pages.CANCEL.view}

    def get_queryset(self, request: HttpRequest) -> QuerySet[Any]:
        # Select only what the page shows, so that a new column doesn't break it before migrating.
        return super().get_queryset(request).only("name", "created_at")

    def read(self, request: HttpRequest) -> dict[str, Any]:
        return views.batch_pages.read_list(self, request)

    def change_view(self, request: HttpRequest, object_id: str, *args: Any, **kwargs: Any) -> Any:
        return views.batch_pages.show_batch(self, request, object_id)
