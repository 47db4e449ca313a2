"""The list of batches, and each batch's progress, steps and callbacks."""

from __future__ import annotations

from datetime import datetime
from typing import Any, Final

from django.core.exceptions import PermissionDenied
from django.db.models import Exists, OuterRef
from django.http import Http404, HttpRequest, HttpResponse

from ...administration.access.actors import may
from ...administration.operations import CANCEL_JOB, REDRIVE_JOB
from ...conf import get_connection
from ...models import ActiveJob, JobBatch
from ...store.monitoring.lists import find_open_batches, list_batches, list_steps
from ..common.base import BIGINT
from ..common.links import id_in
from ..common.lists import ListPage
from ..common.timeouts import with_timeout
from .batch_progress import BatchLine, StepLine, draw_steps

#: Batches per page. Each one costs a count of its jobs.
_UNFINISHED_SHOWN: Final = 50
_FINISHED_SHOWN: Final = 15

#: The most batch ids that are scanned to find unfinished batches.
_SCANNED: Final = 2_000

#: Counts of a batch's jobs stop here.
COUNT_AT_MOST: Final = 100_000


def read_list(request: HttpRequest) -> dict[str, Any]:
    """Return the unfinished batches, or a page of finished ones."""
    are_finished = "finished" in request.GET
    last = id_in(request.GET.get("before", "")) or BIGINT.stop - 1
    found = with_timeout(lambda: _read_finished(last) if are_finished else _read_open())
    shown = _FINISHED_SHOWN if are_finished else _UNFINISHED_SHOWN
    return {
        "batches": found and found[:shown],
        "older": found[shown - 1].row.id if found and len(found) > shown else None,
        "are_finished": are_finished,
        **_permissions(request),
    }


def show_batch(page: ListPage, request: HttpRequest, object_id: str) -> HttpResponse:
    """Show a batch with its steps."""
    if not page.has_view_permission(request):
        raise PermissionDenied
    batch = page.get_object(request, object_id)
    if batch is None:
        raise Http404
    line, steps = with_timeout(lambda: _read_one(batch)) or (None, None)
    return page.render(
        request,
        "pgjobs/batch.html",
        title=str(batch),
        line=line,
        steps=steps,
        graph=draw_steps(steps) if steps else None,
        **_permissions(request),
    )


def _permissions(request: HttpRequest) -> dict[str, Any]:
    return {
        "may_cancel": may(request.user, CANCEL_JOB),
        "may_redrive": may(request.user, REDRIVE_JOB),
        "counted": COUNT_AT_MOST,
    }


def _read_open() -> list[BatchLine]:
    return _read(find_open_batches(get_connection(), walked=_SCANNED, limit=_UNFINISHED_SHOWN + 1))


def _read_finished(last: int) -> list[BatchLine]:
    unfinished = ActiveJob.objects.filter(batch_id=OuterRef("pk"))
    finished = JobBatch.objects.filter(~Exists(unfinished), pk__lt=last).order_by("-pk")
    return _read(dict(finished.values_list("pk", "created_at")[: _FINISHED_SHOWN + 1]))


def _read(created: dict[int, datetime]) -> list[BatchLine]:
    connection = get_connection()
    return [BatchLine(row) for row in list_batches(connection, created, counted=COUNT_AT_MOST)]


def _read_one(batch: JobBatch) -> tuple[BatchLine | None, list[StepLine]]:
    lines = _read({batch.pk: batch.created_at})
    steps = list_steps(get_connection(), batch.pk, made_at=batch.created_at, counted=COUNT_AT_MOST)
    return next(iter(lines), None), [StepLine(row, batch.pk) for row in steps]
