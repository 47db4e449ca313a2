"""Lists of jobs: for each state its table, the order that an index has, and its columns."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from django.db import models
from django.db.models.expressions import RawSQL
from django.utils.translation import gettext_lazy as _

from ...models import ActiveJob, CompletedJob
from ...states import WAITING, JobStatus
from ..common.keysets import Keyset

_NEWEST: Final = Keyset(("id",), descending=True)
_NEWEST_OF_HISTORY: Final = Keyset(("id",), descending=True, partitioned_by="completed_at")

# The oldest epochs that are in use. Before them are only dead entries, as long as something holds
# back vacuum.
_PENDING_SINCE: Final = RawSQL(
    "SELECT coalesce((SELECT min(epoch) FROM kept_epochs), last_value) FROM jobs_epoch_low", ()
)
_RUNNING_SINCE: Final = RawSQL("SELECT last_value FROM jobs_running_epoch_low", ())


#: The indexes of the history, each in the order of ids; first the one that leaves the fewest rows.
_INDEXED: Final = ("batch_id", "fingerprint", "status", "tenant_id", "job_name", "queue_name")

#: Values that are not in their indexes.
_NOT_INDEXED: Final = {"status": JobStatus.COMPLETED.value, "tenant_id": 0}


@dataclass(frozen=True, slots=True)
class JobList:
    """The jobs of one state, or all of one table.

    Attributes:
        model: of the table.
        keyset: the order.
        said: the order in words.
        status: None for all of the table.
        condition: implied by the status; it leads the planner to an index.
        finds: columns whose values that index has.
        is_implied: the condition says the status too, so that the index alone can count.
        is_short: workers bound the number of its rows.
    """

    model: type[models.Model]
    keyset: Keyset
    said: Any
    status: JobStatus | None = None
    condition: Mapping[str, Any] = field(default_factory=dict)
    finds: frozenset[str] = frozenset()
    is_implied: bool = False
    is_short: bool = False

    def of(self, jobs: models.QuerySet[Any]) -> models.QuerySet[Any]:
        """Return those of ``jobs`` that belong here."""
        return jobs.filter(**({} if self.is_implied else self._status), **self.condition)

    def examined(
        self, jobs: models.QuerySet[Any], exact: Mapping[str, Any], *, is_all: bool
    ) -> models.QuerySet[Any] | None:
        """Return the rows among which to look for some; None where an index finds just these.

        Args:
            jobs: that the user may see.
            exact: conditions on columns.
            is_all: there are no others.
        """
        if self.is_short or "id" in exact:
            return None
        wanted = {**exact, **self._status}
        if self.model is CompletedJob:
            found = _find_in_history(wanted)
        elif "batch_id" in exact:
            return None
        else:
            found = {name: value for name, value in wanted.items() if name in self.finds}
        return None if is_all and found == wanted else jobs.filter(**found, **self.condition)

    @property
    def _status(self) -> dict[str, str]:
        return {} if self.status is None else {"status": self.status.value}


def _find_in_history(wanted: Mapping[str, Any]) -> dict[str, Any]:
    for name in _INDEXED:
        if name in wanted and wanted[name] != _NOT_INDEXED.get(name):
            return {name: wanted[name]}
    return {}


UNFINISHED: Final = (
    JobList(
        ActiveJob,
        Keyset(("locked_at", "id")),
        _("the longest first"),
        JobStatus.RUNNING,
        {"locked_at__isnull": False, "epoch__gte": _RUNNING_SINCE},
        is_short=True,
    ),
    JobList(
        ActiveJob,
        Keyset(("epoch", "queue_name", "tenant_id", "claim_order", "id")),
        _("by queue and tenant, the next first"),
        JobStatus.PENDING,
        {"epoch__gte": _PENDING_SINCE},
        finds=frozenset({"status", "queue_name", "tenant_id"}),
    ),
    *(
        JobList(
            ActiveJob,
            Keyset(("scheduled_at", "id")),
            _("the next first"),
            status,
            {"status__in": sorted(WAITING)},
        )
        for status in (JobStatus.SCHEDULED, JobStatus.FAILED, JobStatus.RETRYABLE)
    ),
    JobList(
        ActiveJob,
        Keyset(("held_by", "tenant_id", "claim_order", "id")),
        _("by what they wait for, the next first"),
        JobStatus.BLOCKED,
        {"held_by__isnull": False},
        finds=frozenset({"status", "tenant_id"}),
        is_implied=True,
    ),
)

FINISHED: Final = (
    JobList(CompletedJob, _NEWEST_OF_HISTORY, _("the newest first"), JobStatus.COMPLETED),
    JobList(CompletedJob, _NEWEST_OF_HISTORY, _("the newest first"), JobStatus.DEAD),
    JobList(CompletedJob, _NEWEST_OF_HISTORY, _("the newest first"), JobStatus.CANCELLED),
)

BY_STATUS: Final = {one.status: one for one in (*UNFINISHED, *FINISHED)}

#: Both tables, for a search.
ALL: Final = (
    JobList(ActiveJob, _NEWEST, _("the newest first")),
    JobList(CompletedJob, _NEWEST_OF_HISTORY, _("the newest first")),
)
