"""Synchronize the schedules that are declared in code to the database, at deploy time.

``migrate``, ``pgjobs_schedules --sync`` and development servers do this. Other processes only
compare, because they may be running without the project's code, or with an outdated copy.

A schedule's *key* is its name and its tenant id. A row's ``owner`` is the codebase that declares
it, and is empty if it was created at run time. A row that is no longer declared is *removed*: it
gets a ``removed_at``, but isn't deleted.
"""

from __future__ import annotations

import sys
from dataclasses import astuple, dataclass, field
from typing import Any

from django.conf import settings as django_settings
from django.db import connections, transaction
from django.db.models import Q
from django.db.models.functions import Now

from ...conf import get_settings
from ...definitions.registry import Registry
from ...definitions.schedules.declaration import Schedule
from ...definitions.tenancy.schedule_keys import keep_schedule_key
from ...exceptions import InvalidSchedule
from ...models import CronSchedule
from ...store.connections.hidden_values import bound_on_server
from ...store.shards.ids import list_held_tenants
from ..all_shards import on_all_shards
from .schedule_columns import (
    changed_columns,
    columns_to_update,
    encrypted_columns,
    find_schedule,
    shard_of_schedule,
)


@dataclass(slots=True)
class Changes:
    """The differences between the declared schedules and the database, as lists of names.

    Attributes:
        created: new schedules.
        changed: schedules whose declaration has changed.
        restored: schedules that had been removed from the code and are declared again.
        removed: schedules that are no longer declared.
        kept: schedules that were not removed, because a module that may declare them could not be
            imported.
        taken: schedules that were skipped because one created elsewhere has the same name.
    """

    created: list[str] = field(default_factory=list)
    changed: list[str] = field(default_factory=list)
    restored: list[str] = field(default_factory=list)
    removed: list[str] = field(default_factory=list)
    taken: list[str] = field(default_factory=list)
    kept: list[str] = field(default_factory=list)

    def __bool__(self) -> bool:
        return any(astuple(self))

    def __str__(self) -> str:
        parts = [
            ("created", self.created),
            ("changed", self.changed),
            ("restored", self.restored),
            ("removed", self.removed),
            ("skipped (name already used by a schedule created elsewhere)", self.taken),
            ("kept (a module that may declare them cannot be imported)", self.kept),
        ]
        return "; ".join(f"{word}: {', '.join(names)}" for word, names in parts if names) or "-"


@on_all_shards
def synchronize(registry: Registry) -> Changes:
    """Update this codebase's schedule rows to match the registry, in one transaction.

    Pauses and the record of past times are kept. A schedule that is declared again, or whose cron
    expression or time zone changed, doesn't fire for times before now. One that is no longer
    declared stops firing, but its row and history stay until it is deleted. Schedules created by
    users or by other codebases aren't touched.

    Raises:
        InvalidSchedule: a schedule's arguments are too large. Nothing is written.
    """
    alias = get_settings().database
    synchronization = _Synchronization(registry, alias, writes=True)
    with transaction.atomic(using=alias), bound_on_server(connections[alias]):
        return synchronization.run()


@on_all_shards
def compare(registry: Registry) -> Changes:
    """Return the changes that ``synchronize`` would make, without making them."""
    return _Synchronization(registry, get_settings().database, writes=False).run()


def list_unsynced(registry: Registry, *, with_taken: bool = False) -> list[str]:
    """Return the names of the current shard's schedules that need a ``synchronize``.

    Stored schedules of jobs that the registry lacks are left out: another worker may have them.
    ``with_taken`` adds those whose name is in use, which synchronizing doesn't fix.
    """
    comparison = _Synchronization(registry, get_settings().database, writes=False)
    changes = comparison.run()
    leftovers = [row.name for row in comparison.undeclared if registry.peek(row.job_name)]
    taken = changes.taken if with_taken else []
    return sorted({*changes.created, *changes.changed, *changes.restored, *leftovers, *taken})


class _Synchronization:
    """One comparison of the declared schedules with a shard's rows, which may also update them.

    Create it outside the transaction. Reading the registry may import the project's modules, and
    their code could break an open transaction.
    """

    def __init__(self, registry: Registry, alias: str, *, writes: bool) -> None:
        self._writes = writes
        self._registry = registry
        self._declared = {schedule.key: schedule for schedule in registry.schedules}
        # The tenants that are being moved to another shard.
        self._held_tenants = list_held_tenants(connections[alias]) if get_settings().shards else {}
        self._rows = CronSchedule.objects.using(alias)
        self._alias = alias
        self._owner = get_settings().schedule_owner
        self._changes = Changes()
        self.undeclared: list[CronSchedule] = []

    def run(self) -> Changes:
        """Find the differences. Without ``writes``, this only reads, and locks no row."""
        rows = self._read_rows()
        on_this_shard = {
            key: declared
            for key, declared in self._declared.items()
            if self._belongs_here(declared)
        }
        # Create or update a row for each declared schedule.
        for key, schedule in sorted(on_this_shard.items()):
            columns = _declared_columns(schedule) | self._inherited_columns(schedule, rows)
            tenant = schedule.options.tenant
            if key not in rows:
                if former_key := self._find_key_before_rename(schedule, rows, tenant):
                    self._update(rows.pop(former_key), columns | {"name": schedule.name})
                else:
                    self._create(key, columns)
            elif rows[key].owner != self._owner:
                self._changes.taken.append(schedule.name)
            else:
                self._update(rows[key], columns)
            self._store_tenant_string(schedule)
        # Remove our rows that are no longer declared, or now belong on another shard.
        for key, row in rows.items():
            if key in on_this_shard or not self._is_ours_and_in_use(row):
                continue
            if key not in self._declared and self._may_be_declared(row):
                self._changes.kept.append(row.name)
            else:
                self._remove(row)
        return self._changes

    def _is_ours_and_in_use(self, row: CronSchedule) -> bool:
        return row.owner == self._owner and row.removed_at is None

    def _read_rows(self) -> dict[tuple[str, int], CronSchedule]:
        """Return this codebase's rows, and any others that have a declared name, by key."""
        names = [name for name, _ in self._declared]
        concerned = self._rows.filter(Q(owner=self._owner) | Q(name__in=names))
        if self._writes:
            # The row locks serialize this with a maintenance process that is firing the schedules.
            concerned = concerned.select_for_update()
        return {(row.name, row.tenant_id): row for row in concerned.order_by("id")}

    def _find_key_before_rename(
        self, schedule: Schedule, rows: dict[tuple[str, int], CronSchedule], tenant: int
    ) -> tuple[str, int] | None:
        """Return the schedule's former key, if it is named after a job that has been renamed.

        A new row would lose the pause and the last scheduled time.
        """
        job = self._registry.find(schedule.job_name)
        if not job or job.name != schedule.name:
            return None
        for name in job.former_names:
            key = name, tenant
            if key in rows and key not in self._declared and rows[key].owner == self._owner:
                return key
        return None

    def _inherited_columns(
        self, schedule: Schedule, rows: dict[tuple[str, int], CronSchedule]
    ) -> dict[str, Any]:
        """Return the columns to copy from the row that the schedule had without a tenant.

        Adding ``tenant_by`` to a job gives its schedule a tenant, and so a new row. If the old row
        was paused, the new one must be too.
        """
        job = self._registry.find(schedule.job_name)
        if job is None or job.tenant_by is None:
            return {}
        former = self._find_key_before_rename(schedule, rows, schedule.options.tenant)
        tenant_row = rows.get(schedule.key)
        if tenant_row is None and former:
            tenant_row = rows[former]
        # Copy nothing if the tenant's row is already in use. After a deploy was rolled back, that
        # row exists but is marked as removed, and so counts as new.
        if tenant_row and tenant_row.removed_at is None:
            return {}
        # Look for a row without a tenant (0), under the schedule's name or else its former one.
        for key in ((schedule.name, 0), self._find_key_before_rename(schedule, rows, 0)):
            if key is None or key in self._declared:
                continue
            row = rows.get(key)
            if row and self._is_ours_and_in_use(row):
                return {"enabled": row.enabled}
        return {}

    def _may_be_declared(self, row: CronSchedule) -> bool:
        """Return whether a module that could not be imported may declare a schedule.

        That is so if the module seems to declare jobs, or if neither the schedule's job nor the
        job's module is loaded. Other failures don't count: another queue's ``tasks`` module may
        never be importable here, and must not prevent removals.
        """
        failures = self._registry.failed_imports
        is_job_code_loaded = (
            row.job_name in self._registry or row.job_name.rpartition(".")[0] in sys.modules
        )
        return any(failure.may_declare or not is_job_code_loaded for failure in failures)

    def _belongs_here(self, schedule: Schedule) -> bool:
        """Return whether a schedule's row should be on this shard."""
        tenant = schedule.options.tenant
        queue = schedule.options.queue
        # While its tenant is being moved to another shard, a schedule belongs wherever its row is.
        # The move will bring the row along, and a new row would lose the pause and last run.
        if tenant in self._held_tenants and (rows_by_shard := find_schedule(*schedule.key)):
            return self._alias in rows_by_shard
        return shard_of_schedule(tenant, queue, schedule.job_name) == self._alias

    def _create(self, key: tuple[str, int], columns: dict[str, Any]) -> None:
        name, tenant = key
        written = encrypted_columns(columns, tenant)
        row = CronSchedule(name=name, tenant_id=tenant, owner=self._owner, **written)
        if self._writes:
            # Ignore a conflict, because two deploys may run at once.
            self._rows.bulk_create([row], ignore_conflicts=True)
        self._changes.created.append(name)

    def _update(self, row: CronSchedule, columns: dict[str, Any]) -> None:
        changed = changed_columns(row, columns)
        is_restored = row.removed_at is not None
        if not changed and not is_restored:
            return
        written = encrypted_columns(columns, row.tenant_id)
        values = {**columns_to_update(written, changed), "removed_at": None}
        if is_restored:
            values |= {"active_since": Now(), "queued_slot_at": None, "problem": ""}
        if self._writes:
            self._rows.filter(pk=row.pk).update(**values)
        if is_restored:
            self._changes.restored.append(row.name)
        else:
            self._changes.changed.append(row.name)

    def _store_tenant_string(self, schedule: Schedule) -> None:
        """Store the string or UUID that the schedule's tenant id stands for, for its jobs."""
        if self._writes:
            keep_schedule_key(self._alias, *schedule.key, schedule.job_name)

    def _remove(self, row: CronSchedule) -> None:
        self.undeclared.append(row)
        if self._writes:
            self._rows.filter(pk=row.pk).update(removed_at=Now(), queued_slot_at=None)
        self._changes.removed.append(row.name)


def _declared_columns(schedule: Schedule) -> dict[str, Any]:
    size = len(schedule.payload.encode())
    limit = get_settings().max_payload_bytes
    if size > limit:
        raise InvalidSchedule(
            f"The arguments of schedule {schedule.name!r} are {size} bytes, but "
            f"PGJOBS['MAX_PAYLOAD_BYTES'] allows at most {limit}."
        )
    return schedule.columns(default_timezone=django_settings.TIME_ZONE)
