"""Tell a field that was removed from a result's class from one that was renamed.

A result is kept for months, and has no ``upcast``. Suppose that ``Receipt(id=7, total=5)`` was
stored:

- If Receipt now has only ``id``, then ``total`` was removed, and is ignored. The same rule lets an
  old process read a result with an added field.
- If Receipt now has ``id`` and ``amount``, then ``total`` may have been renamed. Ignoring it would
  lose data, so the result doesn't fit the class.

The stored dict of fields can't always show what is new: a pydantic model leaves out the fields
that have their defaults, one with ``extra="allow"`` adds undeclared ones, and a union's data
doesn't name its class. Such a result is stored with a note of the fields that each of its classes
had, such as ``{"Receipt": ["id", "total"]}``. ``noted`` is that note, or None if there is none.

``kind`` is a class, and ``stored_name`` gives a field's key in the data: its alias or its name.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import is_dataclass
from functools import cached_property
from typing import Any

from .attributes import (
    COLLECTIONS,
    constructor_inputs,
    field_names,
    has_fields,
    is_model,
    stored_name,
)
from .catalogs import get_catalog, has_union_with_objects


class FormerFields:
    """The fields that the classes of one result had when it was stored."""

    def __init__(self, noted: dict[str, list[str]] | None, annotation: Any) -> None:
        self._noted = noted
        self._annotation = annotation
        #: The fields that were ignored so far.
        self.removed: set[str] = set()

    def is_ruled_out(self, kind: Any) -> bool:
        """Return whether the note shows that the result had no instance of this class."""
        if self._noted is None or not isinstance(kind, type):
            return False
        if not has_fields(kind) or kind.__name__ in self._noted:
            return False
        # It may be one of the noted classes under a new name.
        current_fields = {stored_name(kind, name) for name in field_names(kind)}
        return current_fields not in self._vanished_classes

    def similarity(self, kind: Any, data: Any) -> tuple[bool, int]:
        """Score how likely the data is from this class: by the note, then by common fields."""
        is_object = isinstance(kind, type) and has_fields(kind) and isinstance(data, dict)
        names = field_names(kind) if is_object else ()
        common_field_count = sum(stored_name(kind, name) in data for name in names)
        return not self.is_ruled_out(kind), common_field_count

    def ignore_if_removed(
        self, kind: Any, data: Any, unknown: set[str], unfilled: set[str]
    ) -> bool:
        """Ignore an object's ``unknown`` keys and return True, if they were removed fields.

        ``unfilled`` has the fields of today's class that the data has no value for.
        """
        # Without a note, any field that the data lacks may be a renamed one. With a note, the
        # class must already have had both the unknown and the unfilled fields.
        if self._noted is None:
            is_removed = not unfilled and self._belongs_to_class(kind, data)
        else:
            former_fields = set(self._noted.get(kind.__name__, ()))
            had_all_fields = (unknown | unfilled) <= former_fields
            is_removed = had_all_fields and not self._has_closer_namesake(kind, data)
        if is_removed:
            self.removed.update(unknown)
        return is_removed

    def find_renamed_extra(self, built: Any) -> Any:
        """Return the class of a model in ``built`` that seems to have a renamed field, if any.

        A model with ``extra="allow"`` accepts the old name as an extra field, without an error. So
        look for an extra field that used to be declared, beside a new field that wasn't set.
        """
        if self._noted is None or not any(map(_allows_extras, self._classes)):
            return None
        for instance, _ in _objects_in(built):
            kind = type(instance)
            former_fields = set(self._noted.get(kind.__name__, ()))
            if _allows_extras(kind) and former_fields & instance.model_extra.keys():
                unset = kind.model_fields.keys() - instance.model_fields_set
                if any(stored_name(kind, name) not in former_fields for name in unset):
                    return kind
        return None

    def _belongs_to_class(self, kind: Any, data: Any) -> bool:
        """Return whether data without a note counts as this class's, despite its unknown keys.

        In a union it usually doesn't, because the data of one class could pass for that of a class
        with fewer fields. But a pydantic dataclass ignores unknown keys by itself, so it takes the
        data unless another class comes closer.
        """
        if not self._has_alternatives:
            return True
        is_pydantic_dataclass = is_dataclass(kind) and hasattr(kind, "__pydantic_validator__")
        similarity = self.similarity(kind, data)
        return is_pydantic_dataclass and all(
            self.similarity(other, data) <= similarity for other in self._classes
        )

    def _has_closer_namesake(self, kind: Any, data: Any) -> bool:
        """Return whether another class with the same name fits the data better.

        The note doesn't tell the two classes of ``cards.Receipt | banks.Receipt`` apart.
        """
        return self._has_alternatives and any(
            self.similarity(other, data) > self.similarity(kind, data)
            for other in self._classes
            if other.__name__ == kind.__name__
        )

    @cached_property
    def _classes(self) -> list[Any]:
        """The classes that today's return annotation names, directly or in their fields."""
        return list(get_catalog(self._annotation).classes.values())

    @cached_property
    def _vanished_classes(self) -> list[set[str]]:
        """The fields of each noted class whose name the annotation no longer has."""
        names = {kind.__name__ for kind in self._classes}
        return [set(fields) for name, fields in (self._noted or {}).items() if name not in names]

    @cached_property
    def _has_alternatives(self) -> bool:
        """Whether the annotation has a union of a model or a dataclass and anything but None."""
        return has_union_with_objects(self._annotation)


def fields_to_note(value: Any, annotation: Any) -> dict[str, list[str]]:
    """Return the fields of a result's classes by their names, or nothing if its data shows all."""
    kinds: dict[Any, None] = {}
    is_ambiguous = has_union_with_objects(annotation)
    for instance, inputs in _objects_in(value):
        kind = type(instance)
        kinds[kind] = None
        # The data of this model may have undeclared fields, or omits some declared ones.
        if _allows_extras(kind) or (is_model(kind) and kind.model_fields.keys() - inputs.keys()):
            is_ambiguous = True
    if not is_ambiguous:
        return {}
    noted: dict[str, list[str]] = {}
    for kind in kinds:
        names = [stored_name(kind, name) for name in field_names(kind)]
        noted.setdefault(kind.__name__, []).extend(names)
    return noted


def _allows_extras(kind: Any) -> bool:
    return is_model(kind) and bool(kind.model_config.get("extra") == "allow")


def _objects_in(value: Any) -> Iterator[tuple[Any, dict[str, Any]]]:
    """Yield the models and dataclasses in a value, each with the fields that its data has."""
    if has_fields(type(value)):
        inputs = constructor_inputs(value)
        yield value, inputs
        value = inputs
    if type(value) in (dict, *COLLECTIONS):
        parts = value.values() if type(value) is dict else value
        for part in parts:
            yield from _objects_in(part)
