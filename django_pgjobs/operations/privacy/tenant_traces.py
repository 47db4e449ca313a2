"""Erase what a tenant's jobs have left in other tables, as far as it is that tenant's alone."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from itertools import chain
from typing import Any, Final

from django.db.models import Exists, OuterRef, Q, TextField
from django.db.models.functions import Cast

from ...conf import get_connection
from ...definitions.gates.keys import split_key
from ...models import ActiveJob, AuditEntry, CompletedJob, JobBatch
from ...models.internal import BatchOutcome, GateChange, JobDependency, JobKey, JobPlace
from ...models.steps import JobStep
from ...parsing.tenants import tenant_number
from ...schema.gate_names import GROUP, SCHEDULE
from ...schema.job_data import ERASED_RESULT, location_for_table
from ...store.execute import JobId
from ...store.gates.overrides import may_override_keys
from .task_search import PAGE_SIZE

#: The tables with the keys of limits and circuit breakers, which have a column such as ``gate``.
KEY_TABLES: Final = ("limit_uses", "breakers", "outcome_counts", "pgjobs_gate_changes")

#: The audit log's actions whose subject is a schedule's name, or a limit's key.
_ACTIONS_WITH_DATA: Final = r" (schedule|limit)$"

#: The audit log's actions whose subject may be a key of a limit or a circuit breaker.
ACTIONS_WITH_KEYS: Final = r" (limit|breaker)$"

_JSON_STRING: Final = re.compile(r'"(?:[^"\\]|\\.)+"')


def erase_entries(tenant_id: int) -> int:
    """Clear the audit log's entries about a tenant's schedules, limits and keys; count them."""
    keyed = AuditEntry.objects.filter(act__regex=ACTIONS_WITH_KEYS).values_list("pk", "subject")
    ids = [pk for pk, subject in keyed if _is_key_of(tenant_id, subject)]
    is_own = Q(pk__in=ids) | Q(tenants__within=[tenant_id], act__regex=_ACTIONS_WITH_DATA)
    entries = AuditEntry.objects.filter(is_own).exclude(subject="")
    return entries.update(subject="", reason="", details={"erased": True})


def erase_copies(tenant_id: int, ids: list[JobId]) -> None:
    """Erase the results that these finished jobs got from deleted ones, and their own batches."""
    dependencies = JobDependency.objects.filter(job_id__in=ids)
    _erase_results(dependencies)
    candidates = {
        *CompletedJob.objects.filter(pk__in=ids).values_list("batch_id", flat=True),
        *dependencies.filter(is_batch=True).values_list("parent_id", flat=True),
    }
    # A job that is merely watched has its own id there.
    if batch_ids := set(filter(None, candidates)).difference(ids):
        own_ids = batch_ids - _find_shared_batches(tenant_id, batch_ids)
        _erase_results(BatchOutcome.objects.filter(batch_id__in=own_ids))
        JobBatch.objects.filter(pk__in=own_ids).exclude(name="").update(name="")


def _erase_results(copies: Any) -> None:
    # Leave a result that is JSON's null, as erase_jobs does.
    with_text = copies.filter(result__isnull=False).alias(result_text=Cast("result", TextField()))
    with_text.exclude(result_text="null").update(result=ERASED_RESULT)


def _find_shared_batches(tenant_id: int, batch_ids: set[int]) -> set[int]:
    """Return those of the batches that another tenant's job is in, or has waited for."""
    steps = JobStep.objects.filter(awaited_id__in=batch_ids).exclude(tenant_id=tenant_id)
    shared = set(steps.values_list("awaited_id", flat=True))
    dependencies = JobDependency.objects.filter(parent_id__in=batch_ids)
    for model in (ActiveJob, CompletedJob):
        others = model.objects.exclude(tenant_id=tenant_id).order_by()
        members = others.filter(batch_id__in=batch_ids).values_list("batch_id", flat=True)
        waiting = dependencies.filter(Exists(others.filter(pk=OuterRef("job_id"))))
        shared.update(members.distinct(), waiting.values_list("parent_id", flat=True))
    return batch_ids & shared


def erase_keys(tenant_id: int) -> None:
    """Delete a tenant's unique and group keys, and its own keys of limits and breakers."""
    has_ended = ~Exists(ActiveJob.objects.filter(pk=OuterRef("job_id")))
    groups = f"{GROUP}{tenant_id}/"
    JobKey.objects.filter(has_ended, tenant_id=tenant_id).delete()
    JobPlace.objects.filter(has_ended, gate__startswith=groups).delete()
    GateChange.objects.filter(gate__startswith=groups).delete()
    overrides = ["pgjobs_limit_overrides"] if may_override_keys(get_connection()) else []
    for location in map(location_for_table, chain(KEY_TABLES, overrides)):
        column = location.columns[0]
        rows = location.model.objects.order_by()
        names = rows.values_list(column, flat=True).distinct()
        own = [name for name in names if _is_key_of(tenant_id, name)]
        for start in range(0, len(own), PAGE_SIZE):
            rows.filter(**{f"{column}__in": own[start : start + PAGE_SIZE]}).delete()


def _is_key_of(tenant_id: int, name: str) -> bool:
    """Return whether a gate has arguments, and is ``per_tenant`` or has the tenant's key."""
    if name.startswith((GROUP, SCHEDULE)):
        return False
    owner, arguments = split_key(name.partition("/")[2])
    if owner is not None:
        return owner == tenant_id and bool(arguments)
    # A name may have any text after its slash.
    with suppress(ValueError):
        values = map(json.loads, _JSON_STRING.findall(arguments))
        return tenant_id in map(tenant_number, values)
    return False
