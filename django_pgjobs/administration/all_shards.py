"""Fan-out of acts: decorators by which an act for one database reaches every shard concerned.

Each shard does its part in a transaction of its own, with its own entry in the audit log. Within
``on_shard`` an act stays on that one.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import fields, is_dataclass
from functools import reduce, wraps
from typing import Any, TypeVar, cast

from ..conf import get_settings
from ..exceptions import OperationError
from ..shards import ask_each, ask_for, shards_in_reach, split_by_shard

Act = TypeVar("Act", bound=Callable[..., Any])


def on_all_shards(act: Act) -> Act:
    """Do an act on every shard, and add up the results."""

    @wraps(act)
    def spread(*args: Any, **kwargs: Any) -> Any:
        return reduce(_add, ask_each(lambda: act(*args, **kwargs)).values())

    return cast(Act, spread)


def on_shards_that_know(act: Act) -> Act:
    """Try an act on every shard; raise only if all refuse it, as for an unknown worker."""

    @wraps(act)
    def spread(*args: Any, **kwargs: Any) -> Any:
        results, refusals = [], []

        def attempt() -> None:
            try:
                results.append(act(*args, **kwargs))
            except OperationError as error:
                refusals.append(error)

        ask_each(attempt)
        if not results:
            raise refusals[0]
        return reduce(_add, results)

    return cast(Act, spread)


def on_shards_of_jobs(act: Act) -> Act:
    """Do an act on jobs by their ids wherever they are, and add up the results."""

    @wraps(act)
    def spread(actor: Any, ids: Any, *args: Any, **kwargs: Any) -> Any:
        ids = list(ids)
        # What is no id the act itself refuses.
        if len(shards_in_reach()) == 1 or not (ids and all(map(is_id, ids))):
            return act(actor, ids, *args, **kwargs)
        parts = split_by_shard(ids)
        done = ask_each(lambda: act(actor, parts[get_settings().database], *args, **kwargs), parts)
        return reduce(_add, done.values())

    return cast(Act, spread)


def shard_of_row(model: Any, key: Any) -> str:
    """Find a row's shard by its primary key; the current shard if none has it."""
    found = None
    if len(shards_in_reach()) > 1 and is_id(key):
        found = ask_for(key, lambda: model.objects.filter(pk=key).only("pk").first())
    return get_settings().database if found is None else str(found._state.db)


def is_id(value: object) -> bool:
    """Return whether a job or another row could have a value as its id."""
    return type(value) is int and 0 < value < 2**63


def _add(first: Any, second: Any) -> Any:
    """Add two results: counts, lists, dataclasses of these, or whether something has changed."""
    if is_dataclass(first):
        names = [field.name for field in fields(first)]
        kind: Any = type(first)
        return kind(**{name: _add(getattr(first, name), getattr(second, name)) for name in names})
    return first or second if isinstance(first, bool | None) else first + second
