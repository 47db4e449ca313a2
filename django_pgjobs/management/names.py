"""Check the job names, queue names and job ids that a command was given.

A misspelled name would silently select no jobs. So each name is looked up in the code and in the
tables, and an unknown one gets an error or a warning that suggests a similar name. A job may be
named by the end of its dotted name, such as ``send_invoice`` for ``shop.jobs.send_invoice``.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable
from functools import cached_property
from typing import Final, TypeVar

from django.core.management.base import CommandError

from ..conf import get_connection, get_settings
from ..definitions.definition import queue_problems
from ..definitions.registry import registry
from ..models import ActiveJob, CompletedJob, CronSchedule, QueueConfig
from ..models.job_names import JobPause
from ..observability.database.schema import require_schema
from ..parsing import parse_list, short_repr
from ..parsing.suggestions import nearest, suggest
from ..shards import on_shard, selected_shards
from ..store.monitoring.queues import read_queues

T = TypeVar("T")

#: The most names to read from the history, with one query each.
_MAX_HISTORY_NAMES: Final = 500

#: The most ids to name in a message.
_MAX_LISTED_IDS: Final = 100


class _Names:
    """The values of a column that the code declares, or that rows on any shard have.

    Attributes:
        is_complete: False if a shard couldn't be read, so that any name may exist.
    """

    def __init__(self, column: str, declared: Iterable[str]) -> None:
        self._column = column
        self._declared = set(declared)
        self.is_complete = True

    def __contains__(self, name: str) -> bool:
        return name in self._declared or any(self._ask_shards(lambda: self._is_stored(name)))

    @cached_property
    def known(self) -> list[str]:
        """All names, for suggestions. Reading them takes longer than looking up one."""
        return sorted(self._declared.union(*self._ask_shards(self._read_stored)))

    def _is_stored(self, name: str) -> bool:
        return name in self._read_configured() or any(
            model.objects.filter(**{self._column: name}).exists()
            for model in (ActiveJob, CompletedJob)
        )

    def _read_configured(self) -> set[str]:
        """Return the names in schedules and pauses, or the queues with settings or in use."""
        if self._column == "job_name":
            return {
                name
                for model in (CronSchedule, JobPause)
                for name in model.objects.values_list("job_name", flat=True).distinct()
            }
        # This returns all queues. ``limit`` only bounds their counts of jobs, which aren't needed.
        served = read_queues(
            get_connection(), limit=1, unresponsive_after=get_settings().unresponsive_after
        )
        return {
            *QueueConfig.objects.values_list("pk", flat=True),
            *(queue.queue_name for queue in served),
        }

    def _read_stored(self) -> set[str]:
        names = {*ActiveJob.objects.values_list(self._column, flat=True).distinct()}
        history = CompletedJob.objects.order_by(self._column).values_list(self._column, flat=True)
        # A loose index scan: DISTINCT would read the whole history.
        name = ""
        for _ in range(_MAX_HISTORY_NAMES):
            name = history.filter(**{f"{self._column}__gt": name}).first() or ""
            if not name:
                break
            names.add(name)
        return names | self._read_configured()

    def _ask_shards(self, ask: Callable[[], T]) -> list[T]:
        """Call ``ask`` on each shard whose tables are usable, and return the results."""
        answers = []
        for alias in selected_shards():
            try:
                require_schema(alias)
            except CommandError:
                # The command reports this when it runs on that shard.
                self.is_complete = False
                continue
            with on_shard(alias):
                answers.append(ask())
        return answers


def resolve_job(name: str) -> str:
    """Return the full name of a job, or raise CommandError if it is unknown or ambiguous."""
    names = _Names("job_name", registry.names)
    if name not in names:
        name = name.strip(", ")
    full_name = _find_job(name, names)
    if full_name is None and names.is_complete:
        raise CommandError(_explain_job(name, names.known))
    return full_name or name


def resolve_jobs(texts: Iterable[str], warn: Callable[[str], None]) -> list[str]:
    """Return the full names of jobs. See ``_refuse_or_warn`` for the names that match nothing.

    Raises:
        CommandError: a short name is ambiguous, or a name is misspelled.
    """
    names = _Names("job_name", registry.names)
    full_names = []
    for text in texts:
        for name in _split_job_names(text, names):
            full_name = _find_job(name, names)
            if full_name is None and names.is_complete:
                similar_name = _nearest_job(name, names.known)
                _refuse_or_warn(name, similar_name, _explain_job(name, names.known), warn)
            full_names.append(full_name or name)
    return list(dict.fromkeys(full_names))


def _split_job_names(text: str, names: _Names) -> list[str]:
    """Split a list at its commas, unless the whole text is a job name with a comma in it."""
    if text in names:
        return [text]
    return parse_list(text) or [text]


def _find_job(name: str, names: _Names) -> str | None:
    """Return the full name that is ``name`` or ends in it, or None. Raise if several do."""
    if name in names:
        return name
    # Try the exact case first, and then ignore case.
    for fold in (str, str.lower):
        matches = [known for known in names.known if fold(f".{known}").endswith(fold(f".{name}"))]
        # A job's former name and its current one may both match, which isn't ambiguous. Both
        # lead to the same definition object, so count the objects.
        distinct_jobs = {id(registry.find(match) or match) for match in matches}
        if len(matches) > 1 and len(distinct_jobs) == 1:
            return registry.get(matches[0]).name
        if len(matches) > 1:
            raise CommandError(
                f"The job name {name!r} is ambiguous. Use one of: {', '.join(matches)}."
            )
        if matches:
            return matches[0]
    return None


def _nearest_job(name: str, known_names: Collection[str]) -> str | None:
    """Return the known name that a misspelled one probably means, if any."""
    # Compare only the last part of each name, or any two jobs of one module would look alike.
    short_name = name.rpartition(".")[2]
    full_names = {full_name.rpartition(".")[2]: full_name for full_name in known_names}
    similar_name = nearest(short_name, full_names)
    if not similar_name:
        similar_name = next(
            (candidate for candidate in full_names if short_name in candidate), None
        )
    return full_names.get(similar_name or "")


def _explain_job(name: str, known_names: Collection[str]) -> str:
    similar_name = _nearest_job(name, known_names)
    hint = f"Did you mean {similar_name!r}?" if similar_name else suggest(name, known_names)
    return f"No job is named {short_repr(name)}. {hint}"


def check_queues(queues: Collection[str], warn: Callable[[str], None]) -> None:
    """Check the queue names of a filter. See ``_refuse_or_warn`` for those that match nothing."""
    for name, known_queues in find_unknown_queues(queues).items():
        _refuse_or_warn(name, nearest(name, known_queues), explain_queue(name, known_queues), warn)


def find_unknown_queues(queues: Collection[str]) -> dict[str, list[str]]:
    """Map each unknown queue name to the names of the existing queues.

    Raises:
        CommandError: no queue can have one of the names.
    """
    declared = {job.queue for job in registry if job.queue} | {get_settings().default_queue}
    names = _Names("queue_name", declared)
    unknown = [name for name in queues if name not in names]
    for name in unknown:
        if problem := next(iter(queue_problems(name)), None):
            raise CommandError(problem)
    # If a shard couldn't be read, any of the names may exist there.
    return {name: names.known for name in unknown if names.is_complete}


def explain_queue(name: str, known_queues: Collection[str]) -> str:
    """Return the message for an unknown queue."""
    return f"No job declares the queue {name!r}, and it has no jobs. {suggest(name, known_queues)}"


def _refuse_or_warn(
    name: str, similar_name: str | None, message: str, warn: Callable[[str], None]
) -> None:
    """Refuse a misspelled name, and warn of any other.

    A script may name a queue or job whose last row is gone, such as ``import-7`` next to
    ``import-8``. That isn't an error: the filter just matches nothing.
    """
    # If a similar name differs only in its numbers, this one is no typo.
    if similar_name and re.sub(r"\d+", "0", similar_name) != re.sub(r"\d+", "0", name):
        raise CommandError(message)
    warn(message)


def find_unknown_ids(ids: Collection[int]) -> list[int]:
    """Return the ids that no job on the current shard has."""
    unknown = set(ids)
    # Check the unfinished jobs twice, because a job may be redriven between the queries.
    for model in (ActiveJob, CompletedJob, ActiveJob):
        unknown -= set(model.objects.filter(pk__in=unknown).values_list("pk", flat=True))
    return sorted(unknown)


def refuse_unknown_ids(unknown: list[int]) -> None:
    """Raise CommandError if there are any unknown ids."""
    if len(unknown) == 1:
        raise CommandError(f"Job {unknown[0]} doesn't exist. It may be past the retention period.")
    if unknown:
        raise CommandError(
            f"Jobs {list_ids(unknown)} don't exist. They may be past the retention period."
        )


def list_ids(ids: Collection[int]) -> str:
    """Return the first ids, separated by commas."""
    listed = ", ".join(map(str, list(ids)[:_MAX_LISTED_IDS]))
    return f"{listed}, …" if len(ids) > _MAX_LISTED_IDS else listed
