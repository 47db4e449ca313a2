"""Check the job names, queue names and job ids that a command was given."""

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
from ..shards import on_shard, shards_in_reach
from ..store.monitoring.queues import read_queues

T = TypeVar("T")

#: The most names to read from the history, with one query each.
_HISTORY_NAMES: Final = 500

#: The most ids to name in a message.
_IDS: Final = 100


class _Names:
    """The values of a column that the code declares, or that rows on any shard have.

    Attributes:
        is_complete: False if a shard couldn't be read, so that any name may exist.
    """

    def __init__(self, column: str, declared: Iterable[str]) -> None:
        self._column, self._declared = column, set(declared)
        self.is_complete = True

    def __contains__(self, name: str) -> bool:
        return name in self._declared or any(self._ask_shards(lambda: self._is_stored(name)))

    @cached_property
    def known(self) -> list[str]:
        """The names to choose from. Reading them takes longer than looking up one."""
        return sorted(self._declared.union(*self._ask_shards(self._read_stored)))

    def _is_stored(self, name: str) -> bool:
        return name in self._read_configured() or any(
            model.objects.filter(**{self._column: name}).exists()
            for model in (ActiveJob, CompletedJob)
        )

    def _read_configured(self) -> set[str]:
        if self._column == "job_name":
            return {
                name
                for model in (CronSchedule, JobPause)
                for name in model.objects.values_list("job_name", flat=True).distinct()
            }
        served = read_queues(
            get_connection(), limit=1, unresponsive_after=get_settings().unresponsive_after
        )
        return {*QueueConfig.objects.values_list("pk", flat=True), *(q.queue_name for q in served)}

    def _read_stored(self) -> set[str]:
        names = {*ActiveJob.objects.values_list(self._column, flat=True).distinct()}
        history = CompletedJob.objects.order_by(self._column).values_list(self._column, flat=True)
        # A loose index scan: DISTINCT would read the whole history.
        name = ""
        for _ in range(_HISTORY_NAMES):
            name = history.filter(**{f"{self._column}__gt": name}).first() or ""
            if not name:
                break
            names.add(name)
        return names | self._read_configured()

    def _ask_shards(self, ask: Callable[[], T]) -> list[T]:
        answers = []
        for alias in shards_in_reach():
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
    name = name if name in names else name.strip(", ")
    full = _find_job(name, names)
    if full is None and names.is_complete:
        raise CommandError(_explain_job(name, names.known))
    return full or name


def resolve_jobs(given: Iterable[str], warn: Callable[[str], None]) -> list[str]:
    """Return the full names of jobs. See ``_report`` for the names that match nothing.

    Raises:
        CommandError: a short name is ambiguous, or a name is misspelled.
    """
    names, found = _Names("job_name", registry.names), []
    for text in given:
        for name in [text] if text in names else parse_list(text) or [text]:
            full = _find_job(name, names)
            if full is None and names.is_complete:
                close = _nearest_job(name, names.known)
                _report(name, close, _explain_job(name, names.known), warn)
            found.append(full or name)
    return list(dict.fromkeys(found))


def _find_job(name: str, names: _Names) -> str | None:
    if name in names:
        return name
    for fold in (str, str.lower):
        found = [one for one in names.known if fold(f".{one}").endswith(fold(f".{name}"))]
        # A former name and the current one are not a choice between two jobs.
        if len(found) > 1 and len({id(registry.find(one) or one) for one in found}) == 1:
            return registry.get(found[0]).name
        if len(found) > 1:
            raise CommandError(
                f"The job name {name!r} is ambiguous. Use one of: {', '.join(found)}."
            )
        if found:
            return found[0]
    return None


def _nearest_job(name: str, known: Collection[str]) -> str | None:
    # By the last part, or any two jobs of one module would look alike.
    last = name.rpartition(".")[2]
    by_last = {one.rpartition(".")[2]: one for one in known}
    close = nearest(last, by_last) or next((one for one in by_last if last in one), None)
    return by_last.get(close or "")


def _explain_job(name: str, known: Collection[str]) -> str:
    close = _nearest_job(name, known)
    hint = f"Did you mean {close!r}?" if close else suggest(name, known)
    return f"No job is named {short_repr(name)}. {hint}"


def check_queues(given: Collection[str], warn: Callable[[str], None]) -> None:
    """Check the queue names of a filter. See ``_report`` for those that match nothing."""
    for name, known in find_unknown_queues(given).items():
        _report(name, nearest(name, known), explain_queue(name, known), warn)


def find_unknown_queues(given: Collection[str]) -> dict[str, list[str]]:
    """Return the names that no queue has, each with the names that queues do have.

    Raises:
        CommandError: no queue can have one of the names.
    """
    declared = {job.queue for job in registry if job.queue} | {get_settings().default_queue}
    names = _Names("queue_name", declared)
    unknown = [name for name in given if name not in names]
    for name in unknown:
        for problem in queue_problems(name):
            raise CommandError(problem)
    return {name: names.known for name in unknown if names.is_complete}


def explain_queue(name: str, known: Collection[str]) -> str:
    """Return the message for an unknown queue."""
    return f"No job declares the queue {name!r}, and it has no jobs. {suggest(name, known)}"


def _report(name: str, close: str | None, message: str, warn: Callable[[str], None]) -> None:
    """Refuse a misspelled name, and warn of any other.

    A script may name a queue or job whose last row is gone, such as ``import-7`` next to
    ``import-8``. That isn't an error: the filter just matches nothing.
    """
    if close and re.sub(r"\d+", "0", close) != re.sub(r"\d+", "0", name):
        raise CommandError(message)
    warn(message)


def find_unknown_ids(ids: Collection[int]) -> list[int]:
    """Return the ids that no job on the current shard has."""
    unknown = set(ids)
    # Unfinished jobs again, because a job may be redriven between the queries.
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
    return ", ".join(map(str, list(ids)[:_IDS])) + (", …" if len(ids) > _IDS else "")
