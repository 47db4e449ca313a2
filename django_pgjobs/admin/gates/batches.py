"""Admin of batches: how far each has come, what it waits for, and what comes then."""

from __future__ import annotations

from datetime import datetime
from typing import Any, Final

from django.contrib import admin
from django.core.exceptions import PermissionDenied
from django.db import connections
from django.db.models import Exists, OuterRef
from django.http import Http404, HttpRequest, HttpResponse

from ...administration.actors import may
from ...administration.operations import CANCEL_JOB, REDRIVE_JOB
from ...conf import get_settings
from ...models import ActiveJob, JobBatch
from ...store.bundles import Bundle
from ...store.monitoring.lists import find_open_batches, list_batches, list_steps
from ..common.base import BIGINT, ReadOnlyAdmin
from ..common.links import id_in
from ..common.lists import ListPage
from ..common.timeouts import in_time
from .batch_progress import BatchLine, StepLine, draw_steps

#: Batches on a page. The members of each are counted.
_UNFINISHED_SHOWN: Final = 50
_FINISHED_SHOWN: Final = 15

#: Ids of batches that are looked at for unfinished ones.
_WALKED: Final = 2_000

#: Members are counted no further.
COUNT_AT_MOST: Final = 100_000


@admin.register(JobBatch)
class JobBatchAdmin(ReadOnlyAdmin, ListPage):
    """Batches, newest first. Their jobs are in the lists of jobs: ``batch:ID``."""

    list_template = "pgjobs/batches.html"

    def read(self, request: HttpRequest) -> dict[str, Any]:
        """Return the unfinished batches, or the finished ones before a given one."""
        are_finished = "finished" in request.GET
        last = id_in(request.GET.get("before", "")) or BIGINT.stop - 1
        found = in_time(lambda: _read_finished(last) if are_finished else _read_open())
        shown = _FINISHED_SHOWN if are_finished else _UNFINISHED_SHOWN
        return {
            "batches": found and found[:shown],
            "older": found[shown - 1].row.id if found and len(found) > shown else None,
            "are_finished": are_finished,
            **self._rights(request),
        }

    def change_view(
        self,
        request: HttpRequest,
        object_id: str,
        form_url: str = "",
        extra_context: dict[str, Any] | None = None,
    ) -> HttpResponse:
        """Show a batch with its steps.

        Raises:
            PermissionDenied: the user may not see batches.
            Http404: there is no such batch.
        """
        if not self.has_view_permission(request):
            raise PermissionDenied
        batch = self.get_object(request, object_id)
        if batch is None:
            raise Http404
        line, steps = in_time(lambda: _read_one(batch)) or (None, None)
        response: HttpResponse = self.render(
            request,
            "pgjobs/batch.html",
            title=str(batch),
            line=line,
            steps=steps,
            graph=draw_steps(steps) if steps else None,
            **self._rights(request),
        )
        return response

    def _rights(self, request: HttpRequest) -> dict[str, Any]:
        return {
            "may_cancel": may(request.user, CANCEL_JOB),
            "may_redrive": may(request.user, REDRIVE_JOB),
            "counted": COUNT_AT_MOST,
        }


def _read_open() -> list[BatchLine]:
    connection = connections[get_settings().database]
    return _read(find_open_batches(connection, walked=_WALKED, limit=_UNFINISHED_SHOWN + 1))


def _read_finished(last: int) -> list[BatchLine]:
    unfinished = ActiveJob.objects.filter(batch_id=OuterRef("pk"))
    ended = JobBatch.objects.filter(~Exists(unfinished), pk__lt=last).order_by("-pk")
    return _read(dict(ended.values_list("pk", "created_at")[: _FINISHED_SHOWN + 1]))


def _read(made: dict[int, datetime]) -> list[BatchLine]:
    connection = connections[get_settings().database]
    return [BatchLine(row) for row in list_batches(connection, made, counted=COUNT_AT_MOST)]


def _read_one(batch: Any) -> tuple[BatchLine | None, list[StepLine]]:
    bundle = Bundle()
    rows = bundle.add(list_batches, {batch.pk: batch.created_at}, counted=COUNT_AT_MOST)
    steps = bundle.add(list_steps, batch.pk, made_at=batch.created_at, counted=COUNT_AT_MOST)
    return next(map(BatchLine, rows()), None), [StepLine(row, batch.pk) for row in steps()]
