"""Look up a job or queue name in the code and in the tables.

A job may be named by the end of its dotted name, such as ``send_invoice`` for
``shop.jobs.send_invoice``.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterable
from functools import cached_property
from typing import Final, TypeVar

from ..conf import get_connection, get_settings
from ..definitions.registry import registry
from ..exceptions import OperationError
from ..models import ActiveJob, CompletedJob, CronSchedule, QueueConfig
from ..models.job_names import JobPause
from ..parsing import short_repr
from ..parsing.suggestions import nearest, suggest
from ..shards import on_shard, selected_shards
from ..store.monitoring.queues import read_queues
from .job_names import selected_names

logger: Final = logging.getLogger("django_pgjobs")

T = TypeVar("T")

#: The most names to read from the history, with one query each.
_MAX_HISTORY_NAMES: Final = 500


class KnownNames:
    """The values of a column that the code declares, or that rows on any shard have."""

    def __init__(self, column: str, declared: Iterable[str]) -> None:
        self._column = column
        self._declared = set(declared)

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
        """Call ``ask`` on each shard that can be read, and return the results."""
        answers = []
        for alias in filter(self._can_read, selected_shards()):
            with on_shard(alias):
                answers.append(ask())
        return answers

    def _can_read(self, alias: str) -> bool:
        return True


def full_job_name(name: str) -> str:
    """Return the full name for a filter. Warn of a dotted name that matches nothing.

    Such a name may be that of another codebase's job, of which none is stored today.

    Raises:
        OperationError: the name is invalid, or it is short and ambiguous or unknown.
    """
    if registry.load(selected_names(name)[0]) is not None:
        return name
    names = KnownNames("job_name", registry.names)
    if full_name := find_job_name(name, names):
        return full_name
    message = explain_job_name(name, names.known)
    if "." not in name:
        raise OperationError(message)
    logger.warning("%s", message)
    return name


def find_job_name(name: str, names: KnownNames) -> str | None:
    """Return the full name that is ``name`` or ends in it, or None. Raise if several do."""
    if name in names:
        return name
    # Try the exact case first, and then ignore case.
    for fold in (str, str.lower):
        matches = [known for known in names.known if fold(f".{known}").endswith(fold(f".{name}"))]
        for match in matches:
            # A current name includes its former names, so it isn't ambiguous if they match too.
            if set(matches) <= set(registry.stored_names(match)):
                return match
        if matches:
            raise OperationError(
                f"The job name {name!r} is ambiguous. Use one of: {', '.join(matches)}."
            )
    return None


def nearest_job_name(name: str, known_names: Collection[str]) -> str | None:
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


def explain_job_name(name: str, known_names: Collection[str]) -> str:
    """Return the message for an unknown job name."""
    similar_name = nearest_job_name(name, known_names)
    hint = f"Did you mean {similar_name!r}?" if similar_name else suggest(name, known_names)
    return f"No job is named {short_repr(name)}. {hint}"
