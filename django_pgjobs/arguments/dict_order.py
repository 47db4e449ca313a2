"""The order of dict keys, which jsonb does not preserve, as an entry in the job's meta.

jsonb sorts keys by length, so it turns ``{"surname": …, "id": …, "name": …}`` into id, name,
surname. For that dict we store ``2,0,1``: for each key in its original order, its position in
jsonb.

The entry has one such list for each dict with several keys, in the order of the JSON text. A run
of equal lists is written once, with a count: ``"1,0 2,0,1*500"``.

Meta is never encrypted, so the entry contains no names or values. It doesn't look inside an
encrypted argument or a file either: these are stored as text, which keeps its order.

SQL may change a payload and leave the entry. An entry that doesn't fit is ignored, and no entry
can add, drop or change a value.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import groupby, islice
from typing import Any, Final

from ..schema.job_meta import KEY_ORDER, SOURCE_ORDER, read_meta

#: The start of an object, unless it is a tagged string such as a UUID.
_OBJECT: Final = re.compile(r'\{"(?!\$\w+":"[^"\\]*"\})')


def describe_key_order(payload: str, *, has_kwargs: bool) -> str | None:
    """Return the entry for a payload from ``encode``, or None if jsonb keeps its order.

    The order of the arguments themselves counts only with ``has_kwargs``.
    """
    # The common case, which must not cost a second pass over the arguments.
    if not has_kwargs and _OBJECT.search(payload, 1) is None:
        return None
    arguments = json.loads(payload)
    objects: list[tuple[str, ...]] = []
    _collect_keys(arguments, objects)
    if has_kwargs and len(objects) == 1:
        # Most results are one flat dict, which has no runs to look for.
        stored = _sort_like_jsonb(objects[0])
        return None if stored == objects[0] else _format_positions(objects[0], stored)
    in_jsonb = {keys: _sort_like_jsonb(keys) for keys in set(objects)}
    # Without **kwargs, the handler can't see the order of the outermost object, so skip it.
    visible = objects[1:] if len(arguments) > 1 and not has_kwargs else objects
    if all(in_jsonb[keys] == keys for keys in visible):
        return None
    described = {keys: _format_positions(keys, in_jsonb[keys]) for keys in in_jsonb}
    runs = [(text, len(list(run))) for text, run in groupby(described[keys] for keys in objects)]
    return " ".join(text if count == 1 else f"{text}*{count}" for text, count in runs)


def describe_result_order(result: str) -> str | None:
    """Return the entry for an encoded result, or None if jsonb keeps its order."""
    has_dict = result.startswith(("{", "[")) and _OBJECT.search(result)
    return describe_key_order(result, has_kwargs=True) if has_dict else None


def read_key_order(meta: Any) -> Any:
    """Return the entry of a job's meta, which is JSON text or already parsed, or None."""
    if isinstance(meta, str):
        # Searching is cheaper than parsing, and most jobs have neither entry.
        meta = read_meta(meta) if '_order"' in meta else None
    if not isinstance(meta, Mapping):
        return None
    if KEY_ORDER not in meta and SOURCE_ORDER in meta:
        with suppress(LookupError, StopIteration, TypeError, ValueError):
            return _select_order(*meta[SOURCE_ORDER])
    return meta.get(KEY_ORDER)


def _select_order(order: object, arguments: list[tuple[bool, int]]) -> str:
    """Return the entry for those arguments of a failed job that its hook has.

    ``arguments`` is in jsonb's order. It says whether the hook has each, and counts its dicts.
    """
    remaining = _parse_positions(str(order))
    outermost = next(remaining) if len(arguments) > 1 else [0]
    kept = [position for position in outermost if arguments[position][0]]
    ranks = {position: rank for rank, position in enumerate(sorted(kept))}
    selected = [[ranks[position] for position in kept]] if len(kept) > 1 else []
    for position in outermost:
        is_kept, dicts = arguments[position]
        own = list(islice(remaining, dicts))
        selected += own if is_kept else []
    return " ".join(",".join(map(str, positions)) for positions in selected)


def meta_with_key_order(meta: dict[str, Any] | None, order: str | None) -> dict[str, Any] | None:
    """Return a copy of a job's meta that has this entry, or no entry. An empty meta is None."""
    others = {name: value for name, value in (meta or {}).items() if name != KEY_ORDER}
    if order is not None:
        return {**others, KEY_ORDER: order}
    return others or None


def restore_order(payload: Any, order: Any) -> Any:
    """Return a parsed payload with its keys in their original order, if ``order`` fits it."""
    if not isinstance(order, str):
        return payload
    positions = _parse_positions(order)
    try:
        restored = _reordered(payload, positions)
        return restored if next(positions, None) is None else payload
    except (ValueError, RecursionError):
        return payload


def has_several_keys(value: Any) -> bool:
    """Return whether parsed JSON contains a dict whose order could matter."""
    objects: list[tuple[str, ...]] = []
    _collect_keys([value], objects)
    return bool(objects)


def _sort_like_jsonb(keys: Iterable[str]) -> tuple[str, ...]:
    # Shorter keys first, then by their bytes. Code points sort like their UTF-8.
    return tuple(sorted(keys, key=lambda key: (len(key.encode()), key)))


def _collect_keys(value: Any, objects: list[tuple[str, ...]]) -> None:
    """Append the keys of each dict that has several to ``objects``, in the order of the text."""
    if type(value) is dict:
        if len(value) > 1:
            objects.append(tuple(value))
        value = value.values()
    for child in value:
        if type(child) is dict or type(child) is list:
            _collect_keys(child, objects)


def _format_positions(keys: Iterable[str], stored: Iterable[str]) -> str:
    """Return the position of each key in jsonb's order, ``stored``, such as "2,0,1"."""
    positions = {key: str(position) for position, key in enumerate(stored)}
    return ",".join(map(positions.__getitem__, keys))


def _parse_positions(order: str) -> Iterator[list[int]]:
    """Yield the positions for each object, or raise ValueError."""
    for run in order.split():
        text, _, count = run.partition("*")
        positions = [int(position) for position in text.split(",")]
        if sorted(positions) != list(range(len(positions))):
            raise ValueError(run)
        for _repeat in range(int(count or 1)):
            yield positions


def _reordered(value: Any, remaining: Iterator[list[int]]) -> Any:
    """Copy a value with its dicts reordered. Each takes the next positions from ``remaining``."""
    if type(value) is list:
        return [_reordered(child, remaining) for child in value]
    if type(value) is not dict:
        return value
    keys: Iterable[str] = value
    if len(value) > 1:
        positions = next(remaining, [])
        if len(positions) != len(value):
            raise ValueError(positions)
        # Sorted here, because a payload that was sent through Celery has never been jsonb.
        stored = _sort_like_jsonb(value)
        keys = [stored[position] for position in positions]
    return {key: _reordered(value[key], remaining) for key in keys}
