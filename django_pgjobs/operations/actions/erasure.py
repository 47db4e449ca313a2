"""Right to erasure: remove one person's data from the job tables, but keep the job records.

Jobs are found by tag, by argument value or by any text in them. The search decrypts encrypted
arguments and reads argument files. Whether and when a job ran, and its outcome, are kept. Erasure
doesn't reach the write-ahead log, lagging replicas or backups.

A job's *hook* is its ``on_failure`` job. It gets a copy of the job's arguments, so it is erased
with the job. A *tenant's key* is the string, such as an email address, that a tenant id stands
for.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from django.db import transaction
from django.db.models import Q

from ...adapters.pickles import unpickled_with_defaults
from ...arguments.attributes import ADDED_FIELD
from ...arguments.payloads import ERASED, encode_value
from ...conf import get_connection
from ...definitions.files import delete_files, select_files_of_others
from ...exceptions import InvalidPayload, OperationError, StorageUnavailable
from ...models import ActiveJob, CompletedJob, CronSchedule
from ...models.internal import JobDependency
from ...schema.job_data import ERASED_RESULT
from ...schema.job_meta import KEPT_FILES
from ...states import EndReason
from ...store.execute import JobId
from ...store.gates.dependencies import lock_cancellations
from ...store.gates.overrides import erase_overrides, may_override_keys
from ...store.operations.administer import Cause
from ...store.operations.erasure import erase_attempts, erase_jobs, erase_text
from ...utils.terminal import note_progress
from ..access.actors import Actor, require
from ..access.audit import record
from ..access.tenants import tenant_scope
from ..access.visibility import require_all_rows
from ..all_shards import on_all_shards
from ..dependents import list_cancelled_with
from ..privacy.admin_log import erase_names
from ..privacy.blanks import find_blanks, is_blank, is_blank_tag
from ..privacy.erased_tasks import REASON, find_erasable_hooks, find_task_ids, keeping_outlines
from ..privacy.erasure_search import Search
from ..privacy.gate_keys import GateKeys
from ..privacy.task_search import TaskSearch
from ..privacy.texts import Subject
from ..privacy.unreached import list_unsearched_places
from .cancellations import cancel_with_cause
from .reasons import check_reason
from .selection import BATCH, batched

ERASE_JOB: Final = "django_pgjobs.erase_job"
_SHORTEST_TEXT: Final = 4
#: The search builds a pattern for each character of each spelling, so a pasted file would hang it.
_LONGEST_TEXT: Final = 1000


@dataclass(frozen=True, slots=True, kw_only=True)
class Person:
    """Identifies a person's jobs. A job matches if any one of the attributes does.

    A blank value matches nothing: None, blank text, or a collection of nothing else.

    Attributes:
        tag: a job tag, as in ``using(tags=["customer:42"])``.
        arguments: argument names and values, as in ``{"customer_id": 42}``. A number, UUID,
            date, time or email address matches in any ordinary spelling. The top level of an
            outbox event's data counts as arguments too, and so do those of a Celery task, and
            the fields of dataclasses and pydantic models at any depth.
        text: case-insensitive text in any value of a job. An email address, a full name or a
            number doesn't match inside a longer one, and the names of arguments don't match.

    Raises:
        OperationError: all values are missing or blank, a value can't occur in a job, or the text
            is too short to identify one person, or has more than 1,000 characters.
    """

    tag: str | None = None
    arguments: Mapping[str, Any] = field(default_factory=dict)
    text: str | None = None

    def __post_init__(self) -> None:
        has_tag = self.tag and not is_blank_tag(self.tag)
        has_text = self.text and not is_blank(self.text)
        if not (has_tag or has_text) and is_blank(self.arguments):
            raise OperationError(
                "Specify whose data to erase with a tag, an argument or a text that isn't blank "
                "or None. Read the person's values before you delete their row."
            )
        try:
            for name in ("tag", "text"):
                encode_value(getattr(self, name), name)
            encode_value(dict(self.arguments), "arguments")
        except InvalidPayload as error:
            raise OperationError(f"No job can contain this value. {error}") from None
        if has_text and len(self.text or "") < _SHORTEST_TEXT:
            raise OperationError(
                f"The text must have at least {_SHORTEST_TEXT} characters, or it would match "
                "other people's jobs. Use a tag or an argument instead."
            )
        if has_text and len(self.text or "") > _LONGEST_TEXT:
            raise OperationError(
                f"The text must have at most {_LONGEST_TEXT:,} characters. Give each name or "
                "address as a text of its own."
            )


@unpickled_with_defaults
@dataclass(slots=True, kw_only=True)
class Erasure:
    """The result of an erasure.

    Attributes:
        jobs: the number of jobs erased, including those that were cancelled first, and
            Celery tasks of which only a result was left.
        attempts: the number of attempts whose errors were removed.
        schedules: the number of schedules deleted.
        entries: the number of audit log entries erased.
        running: jobs that are running and were asked to stop, or that another transaction has
            locked, so they weren't cancelled. Erase again.
        declared: schedules that can't be deleted because they are declared in code.
        unreadable: jobs and schedules whose arguments couldn't be read for the search, as in
            "job 7". Unless a file is lost, erase again from a process that has their key.
        lost_files: for each argument file of those jobs that was deleted or changed, a message
            that names the job and the file. Restore the file or purge the job.
        undecoded: Celery tasks whose message could only be searched as raw text, as in "job 7".
            Erase again from a process that has their serializer.
        uncertain: what was left alone because it may be someone else's, as in "job 7". It has the
            text inside a longer one, has the text or the value with other separators, has the
            value in an object's ``id`` or ``pk``, in a cursor or under an unknown name, or
            descends from a tagged job through a unique one.
        uncertain_records: the same for rows outside of jobs and schedules. Each is named by its
            table, and its id if it has one, as in "admin_audit_log 7". A key that an operator has
            configured is named by its limit or breaker, as in "a key of 'mailer'".
        kept_files: argument files of erased jobs that another installation may have written, as
            in a copy of the database. If they are this one's, erase again with ``all_files``.
        unreached: what wasn't searched: archived partitions, a Celery result backend, or Django's
            admin log if this process may not change it.
        tenant_keys: the number of other jobs that lost only their tenant's key, which is the text.
        skipped_values: the person's values that are blank and selected nothing, as in "tag",
            "argument phone" or "text".
        records: the number of other rows that lost the text, such as a batch's name, the reason
            of a pause or a key.
    """

    jobs: int = 0
    attempts: int = 0
    schedules: int = 0
    entries: int = 0
    running: list[JobId] = field(default_factory=list)
    declared: list[str] = field(default_factory=list)
    unreadable: list[str] = field(default_factory=list)
    lost_files: list[str] = field(default_factory=list)
    undecoded: list[str] = field(default_factory=list)
    uncertain: list[str] = field(default_factory=list)
    kept_files: list[str] = field(default_factory=list)
    unreached: list[str] = field(default_factory=list)
    uncertain_records: list[str] = field(default_factory=list)
    tenant_keys: int = field(default=0, metadata=ADDED_FIELD)
    skipped_values: tuple[str, ...] = field(default=(), metadata=ADDED_FIELD)
    records: int = field(default=0, metadata=ADDED_FIELD)


@dataclass(slots=True, kw_only=True)
class ErasurePreview(Erasure):
    """What an erasure would do.

    Attributes:
        cancelled: up to 1,000 unfinished jobs that it would cancel, and as many of their
            dependents and callbacks, as in "#7 send_report". A full list ends in "possibly more".
    """

    cancelled: list[str] = field(default_factory=list)


def erase(
    actor: Actor, person: Person, *others: Person, reason: str = "", all_files: bool = False
) -> Erasure:
    """Remove a person's data from the job tables, and cancel their unfinished jobs.

    Each batch is committed separately, unless the caller has opened a transaction. It is safe to
    run this again. The reason is stored in the audit log, so don't name the person in it.
    ``others`` are erased in the same search. With ``all_files``, every file counts as ours.

    Raises:
        PermissionRequired: the actor may not erase data or cancel jobs.
        OperationError: row-level security may hide the person's jobs from this process, the
            storage for large arguments failed, or the reason is invalid.
    """
    persons = (person, *others)
    erasure = _erase(actor, persons, reason=reason, all_files=all_files)
    for erased_person in persons:
        erasure.skipped_values += tuple(
            find_blanks(erased_person.tag, erased_person.arguments, erased_person.text)
        )
    return erasure


@on_all_shards
def _erase(actor: Actor, persons: tuple[Person, ...], *, reason: str, all_files: bool) -> Erasure:
    """Erase the persons' data on the current shard."""
    require(actor, ERASE_JOB)
    check_reason(reason)
    require_all_rows()
    connection = get_connection()
    tenants = tenant_scope(actor)
    search = Search(persons, tenants)
    erasure = Erasure()
    search.tenant_keys.erase_from_schedules()
    # Cancel before the slow search of the history, so that no matching job starts in the meantime.
    _cancel_with_hooks(actor, search.find_unfinished())
    matching_ids, _schedule_ids = search.find_all()
    # The keys go first: if this process is killed, nothing in an erased job would lead to them.
    keys = GateKeys(search, matching_ids)
    erasure.entries = keys.erase()
    ids = cancel_and_erase(actor, matching_ids, search.tasks, reason, erasure)
    # Other jobs lose only their tenant's key, if that is one of the texts.
    search.tenant_keys.erase_from_jobs()
    erasure.tenant_keys = search.tenant_keys.count_jobs(without=ids)
    # A job that was running may have saved another one.
    schedule_ids = search.find_schedules()
    with transaction.atomic(using=connection.alias):
        delete_schedules(schedule_ids, erasure)
        _erase_outside_jobs(actor, search, reason, erasure)
    # Delete the argument files, including those that an earlier erasure has left behind.
    for part in batched(sorted({*ids, *search.with_kept_files}), BATCH):
        erasure.kept_files += delete_files_of(part, all_files=all_files)
    erasure.unreadable = sorted(search.unreadable)
    erasure.lost_files = sorted(search.lost_files)
    erasure.undecoded = sorted(search.undecoded)
    erasure.uncertain = search.find_doubtful([*ids, *erasure.running])
    erasure.uncertain_records = search.find_doubtful_records([*ids, *erasure.running])
    erasure.uncertain_records += keys.doubtful
    erasure.unreached += list_unsearched_places()
    return erasure


def cancel_and_erase(
    actor: Actor, matching_ids: list[JobId], tasks: TaskSearch, reason: str, erasure: Erasure
) -> list[JobId]:
    """Erase jobs and their hooks, except running ones. Add to ``erasure``, and return the ids."""
    ids, erasure.running = _cancel_with_hooks(actor, matching_ids)
    for part in batched(ids, BATCH):
        # Report a job that has been redriven since it was cancelled: it can't be erased now.
        erasure.running += _unfinished(part)
        # An erased Celery task keeps an outline: the ids of the tasks that wait for it.
        with transaction.atomic(using=get_connection().alias), keeping_outlines(part, tasks.texts):
            tasks.erase_results(find_task_ids(part))
            _erase_finished(actor, part, reason, erasure)
        note_progress("Jobs erased", erasure.jobs, len(ids))
    return ids


def _erase_outside_jobs(actor: Actor, search: Search, reason: str, erasure: Erasure) -> None:
    """Erase audit log entries, limit overrides and leftover results, and add to ``erasure``.

    The audit log entry that this writes also covers the schedules that the caller has deleted.
    """
    connection = get_connection()
    tenants = search.tenants
    # Data that isn't tied to a job has no tenant either, so limited users can't erase it.
    patterns = [*search.texts.patterns.values()] if tenants is None else []
    for pattern in patterns:
        entries, records = erase_text(connection, pattern)
        erasure.entries += entries
        erasure.records += records
    if patterns:
        erasure.entries += erase_names(search.select_admin_entries, erasure.unreached)
        if may_override_keys(connection):
            for pattern in patterns:
                erase_overrides(connection, pattern)
        # Batches and dependents may keep an encrypted copy of a deleted job's result.
        for copy in search.find_encrypted_copies():
            copy.update(result=ERASED_RESULT)
    # These are Celery results whose job no longer exists.
    task_ids = search.find_results_without_job()
    for start in range(0, len(task_ids), BATCH):
        search.tasks.erase_results(task_ids[start : start + BATCH])
    erasure.jobs += len(task_ids)
    if erasure.schedules or erasure.entries or patterns or task_ids:
        details = {"schedules": erasure.schedules, "entries": erasure.entries}
        record(actor, "erase traces", tenants=tenants, reason=reason, details=details)


@on_all_shards
def preview(*persons: Person) -> ErasurePreview:
    """Search like ``erase``, but change nothing.

    In the result, ``jobs`` includes schedules, and ``records`` includes audit log entries.

    Raises:
        OperationError: row-level security may hide some of them from this process.
    """
    require_all_rows()
    search = Search(persons, None)
    jobs, schedules = search.find_all()
    ids = {*jobs, *find_erasable_hooks(jobs)}
    total = len(ids) + len(schedules + search.find_results_without_job())
    previewed = ErasurePreview(
        jobs=total,
        cancelled=list_cancelled_with(ActiveJob.objects.filter(pk__in=ids)),
        tenant_keys=search.tenant_keys.count_jobs(without=ids),
        uncertain=search.find_doubtful(ids),
        uncertain_records=search.find_doubtful_records(ids) + GateKeys(search, jobs).doubtful,
    )
    previewed.records = search.count_matching_records()
    return previewed


def find_matches(persons: list[Person]) -> list[set[Subject]]:
    """Return what the text of each person matches on this shard. Raises like ``preview``."""
    require_all_rows()
    search = Search(tuple(persons), None)
    search.find_all()
    # This also searches the Celery results that have no job, which ``find_text`` then includes.
    search.find_results_without_job()
    return [search.find_text(person.text) for person in persons]


def find_selected(persons: list[Person]) -> set[Subject]:
    """Return the jobs and schedules of all the persons on this shard. Raises like ``preview``."""
    require_all_rows()
    jobs, schedules = Search(tuple(persons), None).find_all()
    return {("job", key) for key in jobs} | {("schedule", key) for key in schedules}


def _cancel_with_hooks(actor: Actor, ids: Iterable[JobId]) -> tuple[list[JobId], list[JobId]]:
    """Cancel jobs and their ``on_failure`` jobs. Return those to erase now, and those running."""
    erasable: set[JobId] = set()
    running: set[JobId] = set()
    parents: dict[JobId, JobId] = {}
    # Each round cancels some jobs, and the next round their hooks, which may have hooks too.
    while new_ids := set(ids) - erasable:
        erasable |= new_ids
        for part in batched(sorted(new_ids), BATCH):
            if unfinished := _unfinished(part):
                cancel_with_cause(actor, unfinished, Cause(EndReason.ERASED), reason=REASON)
                running.update(_unfinished(unfinished))
        # Look for hooks only after noting which jobs are still running. A job that finishes in
        # between is then reported as running, so its hook is never missed.
        parent_by_hook = find_erasable_hooks(new_ids, clears_celery_meta=True)
        parents |= parent_by_hook
        ids = parent_by_hook.keys()
    # Leave the running jobs for the next erasure, and the parents of running hooks too. The next
    # erasure may be able to find a hook only through its parent.
    postponed = running
    while postponed:
        erasable -= postponed
        postponed = {parents[job_id] for job_id in postponed if job_id in parents}
    return sorted(erasable), sorted(running)


def _unfinished(ids: list[JobId]) -> list[Any]:
    return sorted(ActiveJob.objects.filter(pk__in=ids).values_list("pk", flat=True))


def _erase_finished(actor: Actor, ids: list[JobId], reason: str, erasure: Erasure) -> None:
    """Erase those of the jobs that have finished, and add the counts to ``erasure``."""
    connection = get_connection()
    tenants = dict(CompletedJob.objects.filter(pk__in=ids).values_list("pk", "tenant_id"))
    if finished := [job_id for job_id in ids if job_id in tenants]:
        _prevent_result_copies(finished)
        erasure.jobs += erase_jobs(connection, finished)
        erasure.attempts += erase_attempts(connection, finished)
        record(actor, "erase jobs", ids=finished, tenants={*tenants.values()}, reason=reason)


def _prevent_result_copies(ids: list[JobId]) -> None:
    """Keep waiting jobs from copying the results of these jobs before the erasure commits."""
    # A job that is waiting to replace one of these is stored as its fallback, and copies its
    # result. ``lock_cancellations`` takes a lock that delays every fallback job, and the caller's
    # transaction may be long. So take it only if one of these jobs has an unfinished fallback.
    fallbacks = JobDependency.objects.filter(parent_id__in=ids, wants="failure", status=None)
    if ActiveJob.objects.filter(pk__in=fallbacks.values("job_id")).exists():
        lock_cancellations(get_connection())


def delete_files_of(ids: list[JobId], *, all_files: bool) -> list[str]:
    """Delete erased jobs' files at the commit. Return those that may be another installation's."""
    # An erased job lists its files under KEPT_FILES in its meta until they have been deleted.
    jobs = CompletedJob.objects.filter(pk__in=ids, payload={ERASED: True})
    metas: Any = dict(jobs.filter(meta__has_key=KEPT_FILES).values_list("pk", "meta"))
    names = {name for meta in metas.values() for name in meta[KEPT_FILES]}
    foreign_files = set() if all_files else select_files_of_others(names)

    def delete() -> None:
        try:
            delete_files(names - foreign_files)
        except StorageUnavailable as error:
            raise OperationError(f"{error} Run the erasure again to delete it.") from error
        for job_id, meta in metas.items():
            # Remove the list from the job's meta only if all of its files are gone.
            job_files = meta.pop(KEPT_FILES)
            if foreign_files.isdisjoint(job_files):
                jobs.filter(pk=job_id).update(meta=meta or None)

    transaction.on_commit(delete, using=get_connection().alias)
    return sorted(foreign_files)


def delete_schedules(ids: list[int], erasure: Erasure) -> int:
    """Delete and count schedules. Those declared in code are only listed in ``erasure``."""
    rows = CronSchedule.objects.filter(pk__in=ids)
    declared = {row.pk: row.name for row in rows if row.owner and row.removed_at is None}
    erasure.declared = list(declared.values())
    if deleted := [str(pk) for pk in ids if pk not in declared]:
        about_them = Q(content_type__model=CronSchedule._meta.model_name, object_id__in=deleted)
        erase_names(lambda entries: entries.filter(about_them), erasure.unreached)
    count, _ = rows.exclude(pk__in=declared).delete()
    erasure.schedules += count
    return count
