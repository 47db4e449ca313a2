"""Sharding: which of several databases gets a job, which one has it, and how to ask all of them.

Each shard is whole, and knows nothing of the others. All code below this module works on one
database, ``get_settings().database``; ``on_shard`` changes which one that is.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Final, TypeVar

from django.core.exceptions import ImproperlyConfigured
from django.db import InterfaceError, OperationalError, connections

from .conf import MOST_SHARDS, chosen_shard, find_function, get_settings, get_shards
from .exceptions import ShardUnavailable
from .store.shards.ids import FIRST_ID, find_known_ids
from .suggestions import suggest

T = TypeVar("T")

_UNAVAILABLE: Final = (OperationalError, InterfaceError)


def shard_for(*, tenant: int = 0, queue: str | None = None) -> str:
    """Return the alias of the database that gets the jobs of a tenant in a queue.

    Raises:
        ImproperlyConfigured: ``PGJOBS["SHARD_OF_TENANT"]`` has returned no alias of a shard.
    """
    queue = queue or get_settings().default_queue
    for alias, shard in get_shards().items():
        if queue in shard.queues:
            return alias
    return shard_of_tenant(tenant)


def shard_of_tenant(tenant: int) -> str:
    """As ``shard_for``, for the queues that have no shard of their own."""
    settings, shards = get_settings(), get_shards()
    for alias, shard in shards.items():
        if tenant in shard.tenants:
            return alias
    path = settings.shard_of_tenant
    named = find_function("SHARD_OF_TENANT", path)(tenant) if path and tenant else None
    if named is not None and named not in shards:
        raise ImproperlyConfigured(
            f"{path} has returned {named!r} for tenant {tenant}, which is no shard. It must "
            f"return one of {', '.join(shards)}, or None for the first."
        )
    return named or next(iter(shards))


@contextmanager
def on_shard(alias: str | None) -> Iterator[None]:
    """Have models and acts of operators use one shard. Enqueues still go where they belong.

    Args:
        alias: of the shard; None to undo the choice of an outer block.

    Raises:
        LookupError: there is no such shard.
    """
    shards = get_shards()
    if alias is not None and alias not in shards:
        raise LookupError(f"There is no shard {alias!r}. {suggest(str(alias), list(shards))}")
    token = chosen_shard.set(alias)
    try:
        yield
    finally:
        chosen_shard.reset(token)


def shards_in_reach() -> list[str]:
    """Return the aliases of all shards, or only the one of ``on_shard``."""
    chosen = chosen_shard.get()
    return list(get_shards()) if chosen is None else [chosen]


def ask_each(ask: Callable[[], T], aliases: Iterable[str] | None = None) -> dict[str, T]:
    """Scatter and gather: call a function on each shard; return its answers by alias.

    Args:
        ask: the function.
        aliases: of the shards; those in reach unless given.

    Raises:
        ShardUnavailable: some do not answer. All others have been asked.
    """
    if not get_settings().shards:
        return {get_settings().database: ask()}
    answers: dict[str, T] = {}
    errors: dict[str, Exception] = {}
    for alias in shards_in_reach() if aliases is None else aliases:
        with on_shard(alias), noting_outage(alias, errors):
            answers[alias] = ask()
    if errors:
        raise ShardUnavailable(errors, answers)
    return answers


def ask_for(job_id: int, read: Callable[[], T | None]) -> T | None:
    """Return what ``read`` finds of a job or batch, on whichever shard has it; None on none.

    Raises:
        ShardUnavailable: it may be on a shard that does not answer.
    """
    if not get_settings().shards:
        return read()
    errors: dict[str, Exception] = {}
    # Twice: the job may be moved from a later shard to an earlier one between two looks.
    for alias in 2 * _likeliest_first(job_id):
        if alias not in errors:
            with on_shard(alias), noting_outage(alias, errors):
                if (found := read()) is not None:
                    return found
    if errors:
        raise ShardUnavailable(errors)
    return None


def shard_of(job_id: int) -> str:
    """Return the alias of the shard that has a job or batch; if none has, that which made its id.

    Raises:
        ShardUnavailable: it may be on a shard that does not answer.
    """

    (alias,) = split_by_shard([int(job_id)])
    return alias


def on_shard_of(job_id: int) -> AbstractContextManager[None]:
    """As ``on_shard``, with the shard that has a job or batch."""
    return on_shard(shard_of(job_id)) if get_settings().shards else nullcontext()


def split_by_shard(ids: list[int]) -> dict[str, list[int]]:
    """Return ids by the shard that has them. Unknown ones count to the shard that made them.

    Raises:
        ShardUnavailable: one of them may be on a shard that does not answer.
    """
    found: dict[int, str] = {}
    errors: dict[str, Exception] = {}
    makers = {job_id: _likeliest_first(job_id)[0] for job_id in ids}
    # Twice, as in ask_for.
    for alias in 2 * list(dict.fromkeys([*makers.values(), *get_shards()])):
        missing = [job_id for job_id in ids if job_id not in found]
        if missing and alias not in errors:
            with noting_outage(alias, errors):
                found |= dict.fromkeys(find_known_ids(connections[alias], missing), alias)
    if errors and len(found) < len(makers):
        raise ShardUnavailable(errors)
    parts: dict[str, list[int]] = {}
    for job_id, alias in (makers | found).items():
        parts.setdefault(alias, []).append(job_id)
    return parts


@contextmanager
def noting_outage(alias: str, errors: dict[str, Exception]) -> Iterator[None]:
    """Note in ``errors`` that a shard does not answer, instead of raising that."""
    try:
        yield
    except _UNAVAILABLE as error:
        errors[alias] = error
        # Outside of requests nobody else would replace the broken connection.
        if not connections[alias].in_atomic_block:
            connections[alias].close()


def _likeliest_first(job_id: int) -> list[str]:
    """Return all aliases, first the one whose number the id ends in: only a move changes that."""
    number = int(job_id) % MOST_SHARDS if int(job_id) >= FIRST_ID else 0
    shards = get_shards()
    return sorted(shards, key=lambda alias: shards[alias].number != number)
