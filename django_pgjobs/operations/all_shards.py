"""Decorators that run a single-database operation on every shard that it affects.

Each shard does its part in its own transaction, with its own audit log entry. Inside ``on_shard``,
an operation runs only on that shard.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import fields, is_dataclass
from functools import reduce, wraps
from typing import Any, TypeVar, cast

from django.db.models import Model

from ..conf import get_settings, get_shards
from ..exceptions import OperationError, ShardUnavailable
from ..shards import ask_each, ask_for, selected_shards, split_by_shard
from .access.actors import Actor

T = TypeVar("T")
Operation = TypeVar("Operation", bound=Callable[..., Any])


def on_all_shards(operation: Operation) -> Operation:
    """Run an operation on every shard, and add up the results."""

    @wraps(operation)
    def run_on_shards(*args: Any, **kwargs: Any) -> Any:
        return reduce(_add_results, ask_each(lambda: operation(*args, **kwargs)).values())

    return cast(Operation, run_on_shards)


def on_shards_that_accept(operation: Operation) -> Operation:
    """Try an operation on every shard. Raise only if all reject it, as for an unknown worker."""

    @wraps(operation)
    def run_on_shards(*args: Any, **kwargs: Any) -> Any:
        results = []
        errors = []

        def attempt() -> None:
            try:
                results.append(operation(*args, **kwargs))
            except OperationError as error:
                errors.append(error)

        ask_each(attempt)
        if not results:
            raise errors[0]
        return reduce(_add_results, results)

    return cast(Operation, run_on_shards)


def on_shards_of_jobs(operation: Operation) -> Operation:
    """Run an operation on each shard that has some of the given jobs, and add up the results."""

    @wraps(operation)
    def run_on_shards(actor: Actor, ids: Iterable[int], *args: Any, **kwargs: Any) -> Any:
        ids = list(ids)
        # The operation itself rejects invalid ids.
        has_valid_ids = bool(ids) and all(map(is_id, ids))
        if len(selected_shards()) == 1 or not has_valid_ids:
            return operation(actor, ids, *args, **kwargs)
        ids_by_shard = split_by_shard(ids)

        def run_on_current_shard() -> Any:
            return operation(actor, ids_by_shard[get_settings().database], *args, **kwargs)

        results = ask_each(run_on_current_shard, ids_by_shard)
        return reduce(_add_results, results.values())

    return cast(Operation, run_on_shards)


def read_all_shards(read: Callable[[], T]) -> dict[str, T]:
    """Read what an operation must know from every shard, even inside ``on_shard``.

    Raises:
        ShardUnavailable: a shard is down. Usually this error has the other shards' results in
            ``answers``. Here it has none, or the caller would think that the operation itself has
            succeeded on those shards.
    """
    try:
        return ask_each(read, get_shards())
    except ShardUnavailable as error:
        raise ShardUnavailable(error.errors) from None


def shard_of_row(model: type[Model], key: Any) -> str:
    """Return the shard that has the row with this primary key, or else the current shard."""
    row = None
    if len(selected_shards()) > 1 and is_id(key):
        row = ask_for(key, lambda: model._default_manager.filter(pk=key).only("pk").first())
    return get_settings().database if row is None else str(row._state.db)


def is_id(value: object) -> bool:
    """Return whether a value is a valid id for a job or another row."""
    return type(value) is int and 0 < value < 2**63


def _add_results(first: Any, second: Any) -> Any:
    """Add two results: counts, lists, dataclasses of those, or "did it change" flags."""
    if is_dataclass(first):
        names = [field.name for field in fields(first)]
        result_class: Any = type(first)
        return result_class(
            **{name: _add_results(getattr(first, name), getattr(second, name)) for name in names}
        )
    if isinstance(first, bool | None):
        return first or second
    return first + second
