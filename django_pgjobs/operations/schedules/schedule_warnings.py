"""Warnings about stored schedules that fire, but probably not as intended."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator
from contextlib import suppress
from operator import attrgetter
from typing import Any, Final

from django.core.exceptions import ImproperlyConfigured
from django.db import DatabaseError, transaction

from ...arguments.catalogs import get_catalog
from ...arguments.generated import check_attempt
from ...arguments.inputs import from_scheduled_run
from ...arguments.signatures import parameter_annotation
from ...conf import get_settings
from ...cron.mistakes import find_mistakes
from ...definitions.definition import JobDefinition
from ...definitions.privacy.encryption import upcast_arguments
from ...definitions.registry import registry
from ...exceptions import EncryptionKeyMissing, InvalidPayload, InvalidSchedule, UndecodablePayload
from ...models import CronSchedule
from ...parsing.suggestions import nearest
from ...utils.translation import gettext as _
from ..tenant_names import read_stored_uuids
from .duplicates import ScheduledWork, list_declared

#: The columns to read. Every release's table must have them, because migrate runs these checks
#: before it updates the table.
_COLUMNS: Final = (
    "name",
    "tenant_id",
    "job_name",
    "payload",
    "payload_version",
    "queue_name",
    "cron_expression",
    "timezone",
    "start_at",
    "end_at",
    "next_run_at",
)

#: migrate may run without the encryption keys.
_MISSING_KEY_ERRORS: Final = (EncryptionKeyMissing, ImproperlyConfigured)


def list_schedule_warnings(schedule: CronSchedule) -> list[str]:
    """Return the warnings about a schedule's job and its expression."""
    if schedule.removed_at is not None or schedule.has_ended:
        return []
    # The jobs of another codebase are not registered here.
    is_ours = schedule.owner in {"", get_settings().schedule_owner}
    missing = _job_warnings(schedule.job_name) if is_ours else []
    return missing + find_mistakes(schedule.cron_expression)


def find_warnings(alias: str) -> Iterator[tuple[str, str]]:
    """Yield the subject and text of each warning about a shard's schedules that aren't in code.

    Schedules that share a cause, such as one per tenant, get one warning.
    """
    schedules = CronSchedule.objects.using(alias)
    try:
        with transaction.atomic(using=alias):
            rows = list(schedules.filter(enabled=True, owner="").only(*_COLUMNS).order_by("name"))
            paused = set(schedules.filter(enabled=False).values_list("name", "tenant_id"))
    except DatabaseError:
        # migrate runs the checks before it creates the table.
        return
    rows = [row for row in rows if not row.has_ended]
    by_job = _group_by(rows, attrgetter("job_name"))
    for name, group in sorted(by_job.items()):
        yield from _with_subject(group, _job_warnings(name))
    for expression, group in sorted(_group_by(rows, attrgetter("cron_expression")).items()):
        yield from _with_subject(group, find_mistakes(expression))
    for name, group in by_job.items():
        if definition := registry.load(name):
            yield from _find_misfits(definition, group, alias)
    for name, group in by_job.items():
        yield from _find_duplicates(name, group, paused)


def _group_by(
    rows: list[CronSchedule], key: Callable[[CronSchedule], Any]
) -> dict[Any, list[CronSchedule]]:
    groups = defaultdict(list)
    for row in rows:
        groups[key(row)].append(row)
    return groups


def _with_subject(rows: list[CronSchedule], warnings: list[str]) -> list[tuple[str, str]]:
    """Pair each warning with a label for the schedules, as in "Schedule 'a' and 2 more"."""
    more = f" and {len(rows) - 1} more" if len(rows) > 1 else ""
    return [(f"Schedule {rows[0].name!r}{more}", warning) for warning in warnings]


def _find_misfits(
    definition: JobDefinition, rows: list[CronSchedule], alias: str
) -> Iterator[tuple[str, str]]:
    """Yield a warning for each way in which the arguments of a job's schedules don't fit it."""
    takes_objects = any(
        get_catalog(parameter_annotation(definition.receiver, name)).has_objects
        for name in definition.signature.parameters
    )
    # Whether an object can be built depends on its data. Otherwise only the names matter.
    groups = _group_by(rows, _argument_data if takes_objects else _argument_names).values()
    misfits: dict[str, list[CronSchedule]] = defaultdict(list)
    for group in groups:
        if error := _find_argument_error(definition, group[0]):
            misfits[str(error)] += group
    text = _(
        "Its stored arguments no longer fit the job, so its runs will fail. Save the schedule "
        "with new arguments, or give the job an upcast."
    )
    for problem, group in misfits.items():
        # Only the user can repair them, so name each.
        affected = _("Affected schedules: %(names)s") % {"names": _list_names(group, alias)}
        yield from _with_subject(group, [f"{text} {problem}\n\t{affected}"])


def _list_names(rows: list[CronSchedule], alias: str) -> str:
    # Not the tenants' names: before migrate, the project's table may not fit its model.
    uuids = read_stored_uuids((row.tenant_id for row in rows), alias)
    return ", ".join(
        f"{row.name!r} of tenant {uuids.get(row.tenant_id, row.tenant_id)}"
        if row.tenant_id
        else repr(row.name)
        for row in rows
    )


def _argument_data(row: CronSchedule) -> Hashable:
    return row.payload_version, repr(row.payload)


def _argument_names(row: CronSchedule) -> Hashable:
    return row.payload_version, frozenset(row.payload) if isinstance(row.payload, dict) else None


def _find_argument_error(definition: JobDefinition, row: CronSchedule) -> Exception | None:
    """Build a schedule's arguments as a worker would, and return the error that it would get."""

    def read() -> dict[str, Any]:
        return from_scheduled_run(definition.receiver, upcast_arguments(row, with_files=False))

    def build() -> dict[str, Any]:
        return definition.rebuild_arguments(read())

    try:
        if error := definition.find_argument_error(read()):
            return error
        check_attempt(definition.receiver, read(), build(), build, is_converted=True)
    except _MISSING_KEY_ERRORS:
        return None
    except (InvalidPayload, UndecodablePayload) as unusable:
        return unusable
    return None


def _find_duplicates(
    job_name: str, rows: list[CronSchedule], paused: set[tuple[str, int]]
) -> Iterator[tuple[str, str]]:
    """Yield a warning about each of a job's stored schedules that one in code duplicates."""
    definition = registry.load(job_name)
    if definition is None:
        return
    declared = [
        schedule for schedule in list_declared(definition.name) if schedule.key not in paused
    ]
    tenants = {schedule.options.tenant for schedule in declared}
    text = _(
        "Schedule %(name)s is declared in code with the same job, arguments and times, so the "
        "job runs twice. Delete the stored schedule."
    )
    for row in rows:
        if row.tenant_id not in tenants:
            continue
        # Other warnings and the health check report a schedule that can't be read.
        with suppress(*_MISSING_KEY_ERRORS, InvalidSchedule, UndecodablePayload):
            work = ScheduledWork(
                definition=definition,
                arguments=upcast_arguments(row, with_files=False),
                tenant=row.tenant_id,
                queue=row.queue_name,
                expression=row.cron_expression,
                timezone=row.timezone,
                start_at=row.dates[0],
                end_at=row.dates[1],
            )
            for other in work.find_similar(declared):
                # A stored schedule keeps a declared one with its name from being created.
                if other.name != row.name and work.is_covered_by(other):
                    yield from _with_subject([row], [text % {"name": repr(other.name)}])


def _job_warnings(name: str) -> list[str]:
    if registry.load(name) is not None:
        return []
    text = _(
        "No job named %(name)s is registered, but the schedule keeps enqueueing it while it is "
        "active. If the job was renamed, add the old name to its former_names. Otherwise change "
        "or delete the schedule."
    ) % {"name": name}
    if close := nearest(name, registry.names):
        text += " " + _("Did you mean %(name)s?") % {"name": close}
    return [text]
