"""Record the attributes that an object's data lacks, and put them back after it is built.

A pydantic model or a dataclass is stored as its *data*, the fields that it is constructed from.
The enqueue compares the caller's object (``sent``) with a copy made from that data (``built``),
and stores the differences as *patches*. A value in a patch is a *snapshot*, a copy as plain data
(see snapshots.py). ``Misfit`` means that a value can't be stored or restored.

Suppose that ``Order(payment=Payment(amount=5))`` is passed, and that a Payment's constructor sets
``_key`` to a random value. The copy gets another key, so this patch is stored::

    {"@at": ["payment"], "@own": {"_key": "a81f"}}

A patch belongs to one model or dataclass in an argument, and has these entries:

- ``@at``: the path to the object. Each *segment* of a path is a key or an index.
- ``@own``: the object's *own* attributes, which differ in the copy, and so must be restored.
- ``@replaced``: the keys of those own attributes that are fields in the data. A validator that
  changes its input each time can cause that. The other own attributes are *hidden*.
- ``@derived``: the attributes that the constructor reproduced, but may compute differently on
  another day or in another process.
- ``@unset``: the fields that a model's caller didn't set, although they are in its data.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from enum import Enum
from typing import Any, Final

from . import secret_values
from .attributes import (
    ABSENT,
    constructor_inputs,
    field_names,
    find_difference_path,
    forget_caches,
    has_fields,
    is_model,
    is_plain,
    read_attributes,
    set_attribute,
    stored_name,
    to_data,
)
from .builders import Misfit
from .catalogs import SCALARS
from .payloads import encode_value
from .snapshots import Snapshots

_AT: Final = "@at"
_OWN: Final = "@own"
_DERIVED: Final = "@derived"
_UNSET: Final = "@unset"
_REPLACED: Final = "@replaced"

Patch = dict[str, Any]


class PatchCollector:
    """Collects the patches that turn a built copy into the value that was sent.

    Args:
        snapshots: Copies the values that go into patches.
    """

    def __init__(self, snapshots: Snapshots) -> None:
        self.patches: list[Patch] = []
        self._snapshots = snapshots
        # The ids of the models and dataclasses that were met so far.
        self._visited: set[int] = set()

    def try_to_patch(self, sent: Any, built: Any, path: list[Any]) -> bool:
        """Add the patches that turn ``built`` into ``sent``, which are both at ``path``.

        Return False if patches can't do that, so that the caller has to replace the whole value.
        """
        if sent is built:
            return True
        kind = type(sent)
        is_same_type = kind is type(built)
        if has_fields(kind):
            if not is_same_type:
                return False
            self._patch_object(sent, built, path)
            return True
        if is_same_type and kind in (dict, list, tuple):
            return len(sent) == len(built) and self._try_to_patch_items(sent, built, path)
        return _is_exact_copy(sent, built)

    def _try_to_patch_items(self, sent: Any, built: Any, path: list[Any]) -> bool:
        """Like ``try_to_patch``, for two dicts, lists or tuples of the same length."""
        # A dict's keys can't be patched, so they must match already.
        if type(sent) is dict and not all(map(_is_exact_copy, sent, built)):
            return False
        patch_count_before = len(self.patches)
        copies = _parts_by_segment(built)
        for segment, part in _parts_by_segment(sent).items():
            if not self.try_to_patch(part, copies.get(segment, ABSENT), [*path, segment]):
                # The whole collection will be replaced, so drop the patches of its items.
                del self.patches[patch_count_before:]
                return False
        return True

    def _patch_object(self, sent: Any, built: Any, path: list[Any]) -> None:
        """Add the patch for a model or a dataclass, and those of the objects inside it."""
        self._visited.add(id(sent))
        patch: Patch = {_OWN: {}, _DERIVED: {}, _REPLACED: []}
        inputs = constructor_inputs(sent)
        copies = read_attributes(built)
        # First the fields that are in the data. Store the whole value of any that can't be
        # patched.
        for name, value in inputs.items():
            segment = stored_name(type(sent), name)
            if not self.try_to_patch(value, copies.get(name, ABSENT), [*path, segment]):
                with suppress(Misfit, RecursionError):
                    patch[_OWN][name] = self._snapshots.take(value)
                    patch[_REPLACED].append(segment)
        # Then the other attributes, such as private ones.
        for name, value in read_attributes(sent).items():
            if name in inputs:
                continue
            # What can't be stored is left to the constructor. objects.py checks the result.
            with suppress(Misfit, RecursionError):
                self._add_attribute(patch, type(sent), name, value, copies.get(name, ABSENT))
        if is_model(type(sent)):
            patch[_UNSET] = sorted(built.model_fields_set - sent.model_fields_set)
        if entries := {key: entry for key, entry in patch.items() if entry}:
            self.patches.append({_AT: path} | entries)

    def _add_attribute(self, patch: Patch, kind: Any, name: str, value: Any, copy: Any) -> None:
        """Add an attribute that isn't in the data. ``copy`` is its value in the built object."""
        # Skip a reference to an object of the same argument, such as a link to its parent.
        if id(value) in self._visited:
            return
        # If the copy has the same value, the constructor has computed it from the data.
        is_derived = _is_exact_copy(value, copy)
        if is_derived and not _should_store_derived(kind, name, value):
            return
        snapshot = self._snapshots.take(value, shared=self._visited)
        # A constructor may read a secret from the settings, which must not be written to a row.
        # Leave it out if the constructor gives it again.
        if is_derived and secret_values.is_suspect_text(encode_value({name: snapshot}, name)):
            return
        patch[_DERIVED if is_derived else _OWN][name] = snapshot


def _is_exact_copy(sent: Any, built: Any) -> bool:
    return find_difference_path(sent, built) is None


def _should_store_derived(kind: Any, name: str, value: Any) -> bool:
    """Return whether to store an attribute that the constructor has reproduced."""
    # Store only scalars and plain fields. Any other value may be shared with the rest of the
    # process, like a client or a registry, and must not be replaced by a copy.
    return isinstance(value, (*SCALARS, Enum)) or (name in field_names(kind) and is_plain(value))


def _parts_by_segment(value: Any) -> dict[Any, Any]:
    """Return the parts of an object or of its data, by the segments of a path."""
    if has_fields(kind := type(value)):
        return {stored_name(kind, name): part for name, part in read_attributes(value).items()}
    if isinstance(value, dict):
        # Not by position, because jsonb sorts keys.
        return {_path_segment(key): part for key, part in value.items()}
    return dict(enumerate(value)) if isinstance(value, list | tuple) else {}


def _path_segment(key: Any) -> str:
    data = to_data(key)
    return data if isinstance(data, str) else repr(data)


class _PathFinder:
    """Follows many paths through a value, and reads each container only once."""

    def __init__(self, root: Any) -> None:
        self._root = root
        self._parts: dict[int, dict[Any, Any]] = {}

    def find(self, path: list[Any]) -> Any:
        """Return the value at ``path``, or ABSENT."""
        value = self._root
        for segment in path:
            if id(value) not in self._parts:
                self._parts[id(value)] = _parts_by_segment(value)
            value = self._parts[id(value)].get(segment, ABSENT)
        return value


def apply_patches(
    built: Any, patches: list[Patch], snapshots: Snapshots, removed: Collection[str] = ()
) -> None:
    """Set the attributes in ``patches`` on the objects in ``built``, or raise Misfit.

    ``removed`` has the fields that a result's classes have lost, whose attributes are skipped.
    """
    paths = _PathFinder(built)
    for patch in patches:
        instance = paths.find(patch[_AT])
        # The path leads to no object. That is an error if it loses attributes that nothing can
        # compute again, unless the object was in a removed field.
        if not has_fields(type(instance)):
            is_in_removed_field = any(segment in removed for segment in patch[_AT])
            if _OWN in patch and not is_in_removed_field:
                raise Misfit("an object with stored attributes is no longer there.")
            continue
        state = read_attributes(instance)
        _restore_derived(instance, state, patch, snapshots)
        for name, snapshot in patch.get(_OWN, {}).items():
            # ``removed`` is shared by all classes of the result, so this one may still have it.
            if name in state or name not in removed:
                set_attribute(instance, name, snapshots.restore(snapshot))
        forget_caches(instance)
        if is_model(type(instance)):
            instance.model_fields_set.difference_update(patch.get(_UNSET, ()))


def _restore_derived(
    instance: Any, state: dict[str, Any], patch: Patch, snapshots: Snapshots
) -> None:
    """Set each ``@derived`` attribute that the constructor has now computed differently."""
    for name, snapshot in patch.get(_DERIVED, {}).items():
        # The class may have lost the attribute, or its enum the member.
        with suppress(Misfit, ValueError):
            value = snapshots.restore(snapshot)
            if name in state and find_difference_path(value, state[name]) is not None:
                set_attribute(instance, name, value)


def has_hidden_attributes(patch: Patch) -> bool:
    """Return whether a patch has own attributes that the data doesn't show."""
    # Each entry of @own either replaces a key of the data, or is an additional attribute.
    return len(patch.get(_OWN, ())) > len(patch.get(_REPLACED, ()))


def without_derived(patches: list[Patch]) -> list[Patch]:
    """Return the patches without their ``@derived`` entries, and drop those that become empty."""
    kept = ({key: patch[key] for key in patch if key != _DERIVED} for patch in patches)
    return [patch for patch in kept if patch.keys() != {_AT}]


def carry_patches(patches: list[Patch], old: Any, new: Any) -> list[Patch] | None:
    """Return the patches that still apply after an argument's data was edited to ``new``.

    An unchanged object keeps its patch. An edited one keeps its own attributes, and derives the
    others again. Return None if own attributes would be lost, because nothing can restore them.
    """
    before = _PathFinder(old)
    after = _PathFinder(new)
    carried = []
    for patch in patches:
        path = patch[_AT]
        if not _leads_to_same_object(path, before, after):
            if _OWN in patch:
                return None
            continue
        old_data = before.find(path)
        new_data = after.find(path)
        if old_data == new_data:
            carried.append(patch)
        elif _OWN in patch:
            # Give up if the edit changed a field that the patch replaces. Its data didn't give the
            # right value before, so the new data may not either.
            replaced = patch.get(_REPLACED, ())
            if any(old_data.get(key) != new_data.get(key, ABSENT) for key in replaced):
                return None
            carried.append({_AT: path, _OWN: patch[_OWN]})
    return carried


def _leads_to_same_object(path: list[Any], before: _PathFinder, after: _PathFinder) -> bool:
    """Return False if an edit has removed the object at ``path``, or may have swapped it."""
    if not (isinstance(before.find(path), dict) and isinstance(after.find(path), dict)):
        return False
    # The items of a list may have changed places, so check each one on the path.
    for index, segment in enumerate(path):
        if isinstance(segment, int):
            item_path = path[: index + 1]
            if not _is_same_item(before.find(item_path), after.find(item_path)):
                return False
    return True


def _is_same_item(first: Any, second: Any) -> bool:
    """Return whether two items are the same, except for added fields."""
    if isinstance(first, dict) and isinstance(second, dict):
        return first.items() <= second.items()
    return bool(first == second)
