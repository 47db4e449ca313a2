"""Check the job names, queue names and job ids that a command was given.

A misspelled name would silently select no jobs. So each name is looked up in the code and in the
tables, and an unknown one gets an error or a warning that suggests a similar name.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable
from typing import Final

from django.core.management.base import CommandError

from ..conf import get_settings
from ..definitions.definition import queue_problems
from ..definitions.registry import registry
from ..exceptions import OperationError
from ..models import ActiveJob, CompletedJob
from ..monitoring.database.schema import require_schema
from ..operations.job_names import without_included
from ..operations.known_names import KnownNames, explain_job_name, find_job_name, nearest_job_name
from ..parsing import parse_list
from ..parsing.suggestions import nearest, suggest

#: The most ids to name in a message.
_MAX_LISTED_IDS: Final = 100


class _Names(KnownNames):
    """Leaves out the shards whose tables aren't usable.

    Attributes:
        is_complete: False if a shard couldn't be read, so that any name may exist.
    """

    is_complete = True

    def _can_read(self, alias: str) -> bool:
        try:
            require_schema(alias)
        except CommandError:
            # The command reports this when it runs on that shard.
            self.is_complete = False
            return False
        return True


def _find_job(name: str, names: _Names) -> str | None:
    try:
        return find_job_name(name, names)
    except OperationError as error:
        raise CommandError(str(error)) from None


def resolve_job(name: str) -> str:
    """Return the full name of a job, or raise CommandError if it is unknown or ambiguous."""
    names = _Names("job_name", registry.names)
    if name not in names:
        name = name.strip(", ")
    full_name = _find_job(name, names)
    if full_name is None and names.is_complete:
        raise CommandError(explain_job_name(name, names.known))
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
                similar_name = nearest_job_name(name, names.known)
                _refuse_or_warn(name, similar_name, explain_job_name(name, names.known), warn)
            full_names.append(full_name or name)
    return without_included(full_names)


def _split_job_names(text: str, names: _Names) -> list[str]:
    """Split a list at its commas, unless the whole text is a job name with a comma in it."""
    if text in names:
        return [text]
    return parse_list(text) or [text]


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
