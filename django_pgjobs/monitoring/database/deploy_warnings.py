"""The warnings of ``migrate`` about stored rows whose meaning the new code changes.

Unique keys and groups are scoped to a tenant. After ``tenant_by`` is added to a job, new jobs get
another tenant, so they no longer match the stored keys and groups. Tenant 0 means no tenant.

An operator's override of a rate limit stores only a count. If the code changes the limit's period,
100 per minute can become 100 per hour.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Any, Final

from django.db import DatabaseError, connections
from django.db.models import Exists, F, OuterRef, Q, QuerySet, Window
from django.db.models.functions import RowNumber

from ...definitions.definition import JobDefinition
from ...definitions.privacy.encryption import upcast_arguments
from ...definitions.registry import registry
from ...definitions.tenancy.arguments import tenant_of_arguments
from ...models import ActiveJob, CompletedJob, Limit
from ...models.internal import JobKey, LimitOverride
from ...schema.gate_names import DEBOUNCE, KEY, LIMIT
from ...schema.job_meta import KEY_GATE, SHARED_KEY
from ...states import JobStatus
from ...store.monitoring.server import read_now, read_with_timeout
from ..durations import duration

#: The longest that one query may take. No index finds all jobs of a name.
_TIMEOUT: Final = "5s"

#: The sample size per job name, for jobs and for keys. Rows with and without a tenant are sampled
#: separately.
_EXAMINED: Final = 100

#: How many rows a warning names.
_MAX_NAMED_ROWS: Final = 3

#: The period of a limit that declares no rate.
_DEFAULT_PERIOD: Final = timedelta(minutes=1)

#: Matches the rows of job_keys that track replaced or debounced jobs. The other rows are
#: ``unique_for`` keys.
_REPLACE_OR_DEBOUNCE_KEY: Final = f"^({KEY}|{DEBOUNCE})-?[0-9]+/[0-9a-f]{{32}}"


@dataclass(frozen=True, slots=True)
class _HeldKey:
    """A key or a group that a job holds in a tenant."""

    job: ActiveJob | CompletedJob
    tenant_id: int
    key: str


def list_deploy_warnings(alias: str) -> list[str]:
    """Return the warnings for a database. A check that can't finish is a warning too."""
    checks = {
        "stored jobs have the tenant that tenant_by names": _warn_of_tenants,
        "overridden limits keep their period": _warn_of_changed_rate_periods,
    }
    warnings: list[str] = []
    for subject, check in checks.items():
        try:
            warnings += check(alias)
        except (DatabaseError, TimeoutError) as error:
            warnings.append(f"could not check that {subject} in database {alias!r}: {error}")
    return warnings


def _read(rows: QuerySet[Any, Any]) -> list[Any]:
    """Run a query, or raise TimeoutError if it takes too long."""
    result: list[Any] | None = read_with_timeout(
        connections[rows.db], partial(list, rows), timeout=_TIMEOUT, may_scan=True
    )
    if result is None:
        raise TimeoutError(f"a query took over {_TIMEOUT}.")
    return result


def _list_first(labels: Sequence[str]) -> str:
    listed = ", ".join(labels[:_MAX_NAMED_ROWS])
    return f"{listed} and more" if len(labels) > _MAX_NAMED_ROWS else listed


# A new tenant_by.


def _warn_of_tenants(alias: str) -> Iterator[str]:
    """Yield a warning for each job name whose stored keys or groups are in an outdated tenant."""
    definitions = {
        name: definition
        for definition in registry
        if definition.tenant_by
        for name in definition.names
    }
    if not definitions:
        return
    outdated_by_name: dict[str, list[_HeldKey]] = defaultdict(list)
    for held_key in _list_unfinished(alias, list(definitions)):
        definition = definitions[held_key.job.job_name]
        if _new_tenant(definition, held_key) != held_key.tenant_id:
            outdated_by_name[definition.name].append(held_key)
    for held_key in _list_unique_for_keys_in_old_tenant(alias, definitions):
        outdated_by_name[definitions[held_key.job.job_name].name].append(held_key)
    for name, held_keys in outdated_by_name.items():
        labels = [
            f"#{held_key.job.id} ({held_key.key!r} in tenant {held_key.tenant_id})"
            for held_key in held_keys
        ]
        examples = _list_first(labels)
        yield (
            f"{name} has tenant_by={definitions[name].tenant_by!r}, but stored jobs hold their "
            f"key or group in another tenant: {examples}. New jobs don't find, replace "
            "or wait for them, so work can be done twice. Unless you chose that tenant on "
            "purpose, see 'Adding tenant_by to a job' in the django-pgjobs documentation."
        )


def _new_tenant(definition: JobDefinition, held_key: _HeldKey) -> int | None:
    """Return the tenant that ``tenant_by`` would give a job today. None if that is unknown."""
    try:
        return tenant_of_arguments(definition, upcast_arguments(held_key.job, with_files=False))
    except Exception:
        # An older payload may lack the argument, and migrate may lack the encryption keys.
        # Assume that a job with a tenant has the right one, and report a job without a tenant.
        return held_key.tenant_id or None


def _oldest_per_name(rows: QuerySet[Any, Any], order: str) -> QuerySet[Any, Any]:
    """Keep the oldest rows of each name, because those are the ones from before a deploy."""
    # Rank the rows with a tenant and those without one separately.
    partition: list[Any] = [F("job_name"), Q(tenant_id=0)]
    rank = Window(RowNumber(), partition_by=partition, order_by=order)
    ranked: QuerySet[Any, Any] = rows.annotate(rank=rank)
    return ranked.filter(rank__lte=_EXAMINED)


def _list_unfinished(alias: str, names: Sequence[str]) -> Iterator[_HeldKey]:
    """Yield the key or group of each unfinished job in a sample of those with these names."""
    jobs = ActiveJob.objects.using(alias)
    # A key that the unique index can't enforce alone, such as a debounce key, is noted in meta.
    keyed = jobs.filter(
        Q(idempotency_key__isnull=False) | Q(group_key__isnull=False) | Q(meta__has_key=KEY_GATE),
        job_name__in=names,
    )
    ids = _read(_oldest_per_name(keyed, "id").values_list("id", flat=True))
    for job in _read(jobs.filter(id__in=ids).order_by("id")):
        # A key that several jobs may share is in meta instead of the column.
        key = (job.meta or {}).get(SHARED_KEY) or job.idempotency_key or job.group_key
        # A debounced job stores only a hash of its key.
        yield _HeldKey(job, job.tenant_id, key or "debounced")


def _list_unique_for_keys_in_old_tenant(
    alias: str, definitions: dict[str, JobDefinition]
) -> Iterator[_HeldKey]:
    """Yield each unexpired ``unique_for`` key whose completed job would now get another tenant.

    A key that the new tenant has too is left out.
    """
    keys = JobKey.objects.using(alias).filter(
        job_name__in=list(definitions), expires_at__gt=read_now(connections[alias])
    )
    # Leave out the keys that an operator has already copied to the new tenant, or they could fill
    # the sample.
    copies = keys.filter(job_id=OuterRef("job_id")).exclude(tenant_id=OuterRef("tenant_id"))
    uncopied = keys.filter(~Exists(copies)).exclude(
        idempotency_key__regex=_REPLACE_OR_DEBOUNCE_KEY
    )
    stored_keys = _read(_oldest_per_name(uncopied, "job_id"))
    completed = CompletedJob.objects.using(alias).filter(
        id__in=[stored_key.job_id for stored_key in stored_keys], status=JobStatus.COMPLETED
    )
    holders = {job.id: job for job in _read(completed.defer("result", "log"))}
    for stored_key in stored_keys:
        if (holder := holders.get(stored_key.job_id)) is None:
            continue
        held_key = _HeldKey(holder, stored_key.tenant_id, stored_key.idempotency_key)
        definition = definitions[stored_key.job_name]
        tenant = _new_tenant(definition, held_key)
        if tenant == held_key.tenant_id:
            continue
        if tenant is None or not _read(keys.filter(pk=(tenant, definition.name, held_key.key))):
            yield held_key


# A new period of a rate limit.


def _warn_of_changed_rate_periods(alias: str) -> Iterator[str]:
    """Yield a warning for each overridden rate limit whose period differs in the new code.

    The stored period is the old one until a worker starts and replaces it.
    """
    periods = {limit.name: limit.period or _DEFAULT_PERIOD for limit in registry.limits()}
    if not periods:
        return
    for stored in _read(Limit.objects.using(alias).filter(name__in=list(periods))):
        period = periods[stored.name]
        if stored.period != period and (labels := _list_overrides(alias, stored)):
            yield (
                f"limit {stored.name!r} now counts per {duration(period)} instead of per "
                f"{duration(stored.period)}. Once a worker starts, its overrides allow this much "
                f"per {duration(period)}: {_list_first(labels)}. If those are the rates that you "
                "want, do nothing: this warning repeats until then. Otherwise, use "
                "change_limit(), or Limits in the admin."
            )


def _list_overrides(alias: str, limit: Limit) -> list[str]:
    """Describe a limit's first overrides of the rate.

    Overrides of 0 are skipped, because they pause the limit whatever its period.
    """
    prefix = f"{LIMIT}{limit.name}/"
    keyed = LimitOverride.objects.using(alias).filter(gate__startswith=prefix, per_period__gt=0)
    labels = [f"{limit.per_period_override} for all jobs"] if limit.per_period_override else []
    for override in _read(keyed.order_by("gate")[: _MAX_NAMED_ROWS + 1]):
        labels.append(f"{override.per_period} for {override.gate.removeprefix(prefix)}")
    return labels
