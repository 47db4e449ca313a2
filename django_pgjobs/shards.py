"""Sharding: choose the database for a new job, find an existing job, and query all shards.

Each shard is a complete queue that knows nothing about the others. The layers below this module
use a single database, ``get_settings().database``, and ``on_shard`` selects it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import TypeVar

from django.core.exceptions import ImproperlyConfigured
from django.db import Error, OperationalError, connections

from .conf import MAX_SHARDS, chosen_shard, find_function, first_shard, get_settings, get_shards
from .exceptions import ShardUnavailable
from .parsing.suggestions import suggest
from .parsing.tenants import Tenant, plain_tenant
from .store.connections.outages import is_unavailable
from .store.shards import ids as shard_ids

T = TypeVar("T")


def shard_for(*, tenant: Tenant = 0, queue: str | None = None) -> str:
    """Return the alias of the shard that receives a tenant's jobs in a queue.

    Raises:
        ImproperlyConfigured: ``PGJOBS["SHARD_OF_TENANT"]`` returned an unknown alias.
    """
    queue = queue or get_settings().default_queue
    for alias, shard in get_shards().items():
        if queue in shard.queues:
            return alias
    return shard_of_tenant(tenant if type(tenant) is int else plain_tenant(tenant))


def shard_of_tenant(tenant: int) -> str:
    """Like ``shard_for``, for queues that are not assigned to a shard."""
    settings = get_settings()
    shards = get_shards()
    for alias, shard in shards.items():
        if tenant in shard.tenants:
            return alias
    path = settings.shard_of_tenant
    chosen = find_function("SHARD_OF_TENANT", path)(tenant) if path and tenant else None
    if chosen is not None and chosen not in shards:
        raise ImproperlyConfigured(
            f"{path} returned {chosen!r} for tenant {tenant}, which is not a shard. It must "
            f"return one of {', '.join(shards)}, or None for the first shard."
        )
    return chosen or first_shard()


@contextmanager
def on_shard(alias: str | None) -> Iterator[None]:
    """Run model queries and operations on one shard. Enqueues are still routed as usual.

    Args:
        alias: the shard to use. None clears the selection of an enclosing block.

    Raises:
        LookupError: the shard does not exist.
    """
    shards = get_shards()
    if alias is not None and alias not in shards:
        raise LookupError(f"There is no shard {alias!r}. {suggest(str(alias), list(shards))}")
    token = chosen_shard.set(alias)
    try:
        yield
    finally:
        chosen_shard.reset(token)


def selected_shards() -> list[str]:
    """Return the aliases of all shards, or only the one selected by ``on_shard``."""
    chosen = chosen_shard.get()
    return list(get_shards()) if chosen is None else [chosen]


def ask_each(ask: Callable[[], T], aliases: Iterable[str] | None = None) -> dict[str, T]:
    """Call ``ask`` on each shard and return the results by alias.

    ``aliases`` defaults to all shards, or to the chosen one inside ``on_shard()``.

    Raises:
        ShardUnavailable: some shards are unreachable. ``ask`` has run on all the others.
    """
    if not get_settings().shards:
        return {get_settings().database: ask()}
    answers: dict[str, T] = {}
    errors: dict[str, Exception] = {}
    if aliases is None:
        aliases = selected_shards()
    for alias in aliases:
        with on_shard(alias), noting_outage(alias, errors):
            answers[alias] = ask()
    if errors:
        raise ShardUnavailable(errors, answers)
    return answers


def ask_for(job_id: int, read: Callable[[], T | None]) -> T | None:
    """Call ``read`` on each shard until it finds a job or batch. Return None if none has it.

    Raises:
        ShardUnavailable: the job may be on an unreachable shard.
    """

    def answer(missing: list[int]) -> dict[int, T]:
        return {} if (result := read()) is None else {job_id: result}

    return ask_for_many([job_id], answer).get(job_id)


def ask_for_many(ids: list[int], read: Callable[[list[int]], dict[int, T]]) -> dict[int, T]:
    """Like ``ask_for``. ``read`` takes the ids that are still missing, and answers by id."""
    return _search(ids, read) if get_settings().shards else read(ids)


def _search(ids: list[int], read: Callable[[list[int]], dict[int, T]]) -> dict[int, T]:
    """Call ``read`` on one shard after another, the likeliest first, until all ids are found."""
    answers: dict[int, T] = {}
    errors: dict[str, Exception] = {}
    issuers = [_find_issuer(job_id) for job_id in ids]
    aliases = list(dict.fromkeys([*issuers, *get_shards()]))
    # Two passes, because a job may move to a shard that was already checked.
    for alias in [*aliases, *aliases]:
        missing = [job_id for job_id in ids if job_id not in answers]
        if missing and alias not in errors:
            with on_shard(alias), noting_outage(alias, errors):
                answers |= read(missing)
    if errors and len(answers) < len(set(ids)):
        raise ShardUnavailable(errors)
    return answers


def shard_of(job_id: int) -> str:
    """Return the shard that has a job or batch, or else the shard that generated its id.

    Raises:
        ShardUnavailable: the job may be on an unreachable shard.
    """
    (alias,) = split_by_shard([int(job_id)])
    return alias


def on_shard_of(job_id: int) -> AbstractContextManager[None]:
    """Like ``on_shard``, for the shard that has a job or batch."""
    return on_shard(shard_of(job_id)) if get_settings().shards else nullcontext()


def split_by_shard(ids: list[int]) -> dict[str, list[int]]:
    """Group ids by the shard that has them. An unknown id goes to the shard that generated it.

    Raises:
        ShardUnavailable: one of the jobs may be on an unreachable shard.
    """

    def locate(missing: list[int]) -> dict[int, str]:
        alias = get_settings().database
        return dict.fromkeys(shard_ids.find_known_ids(connections[alias], missing), alias)

    issuers = {job_id: _find_issuer(job_id) for job_id in ids}
    found = _search(ids, locate)
    ids_by_shard: dict[str, list[int]] = {}
    for job_id, alias in (issuers | found).items():
        ids_by_shard.setdefault(alias, []).append(job_id)
    return ids_by_shard


@contextmanager
def noting_outage(alias: str, errors: dict[str, Exception]) -> Iterator[None]:
    """Record a shard's connection error in ``errors`` instead of raising it."""
    try:
        yield
    except Error as error:
        # A shard that is too slow to answer must not hide the others either.
        if not (is_unavailable(error) or isinstance(error, OperationalError)):
            raise
        errors[alias] = error
        # Outside a request, nothing else would replace the broken connection.
        if not connections[alias].in_atomic_block:
            connections[alias].close()


def _find_issuer(job_id: int) -> str:
    """Return the shard that generated an id, or else the first. A job stays there unless moved."""
    number = int(job_id) % MAX_SHARDS if int(job_id) >= shard_ids.FIRST_ID else 0
    for alias, shard in get_shards().items():
        if shard.number == number:
            return alias
    return first_shard()
