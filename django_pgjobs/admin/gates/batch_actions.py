"""The confirmation page that cancels a batch as a whole."""

from __future__ import annotations

from typing import Final

from django.http import HttpRequest

from ...exceptions import OperationError
from ...models import ActiveJob, JobBatch
from ...operations import bulk
from ...operations.access.actors import User
from ...operations.actions import CANCEL_JOB, cancel
from ...operations.actions.batches import begin_cancellation
from ...operations.actions.selection import BATCH
from ...operations.filters import UnfinishedFilter
from ...shards import on_shard_of
from ...utils.translation import gettext as _
from ..common.base import ExtraPagesAdmin
from ..confirmations.base import Prompt, RowConfirmation
from ..jobs.tables import hides_some_jobs, visible_rows


class _CancelBatch(RowConfirmation[JobBatch]):
    def may_view(self, page: ExtraPagesAdmin, request: HttpRequest) -> bool:
        """Return whether the user may view the batch, and every job that could be in it."""
        if not super().may_view(page, request):
            return False
        jobs = visible_rows(page.admin_site, request, ActiveJob)
        return jobs is not None and not hides_some_jobs(jobs, request)


def _prompt(batch: JobBatch) -> Prompt:
    paragraphs = [
        _(
            "Its waiting jobs are cancelled, and its running jobs are asked to stop. Jobs that "
            "are added to it afterward are cancelled too, until you retry one of its jobs."
        ),
        _(
            "A cancelled job counts as a failure. Callbacks that need the batch to succeed are "
            "cancelled, and the others run once its last job has ended."
        ),
    ]
    return Prompt(_("Cancel batch %(name)s?") % {"name": batch}, paragraphs, _("Cancel batch"))


def _cancel(user: User, batch: JobBatch, reason: str) -> str:
    ids = begin_cancellation(user, batch.pk, reason=reason)
    if not ids:
        raise OperationError(_("Batch %(name)s has no unfinished jobs.") % {"name": batch})
    cancel(user, ids, reason=reason)
    # The maintenance process cancels the rest of a large batch, or the request could time out.
    if len(ids) == BATCH:
        rest = UnfinishedFilter(batch=batch.pk)
        with on_shard_of(batch.pk):
            bulk.ask(user, "cancel", rest, reason=reason, total=bulk.count_jobs(user, rest).count)
    return _("Cancelled batch %(name)s.") % {"name": batch}


CANCEL: Final = _CancelBatch(permission=CANCEL_JOB, prompt=_prompt, run=_cancel, is_dangerous=True)
