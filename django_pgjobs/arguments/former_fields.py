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
had, such as ``{"Receipt": ["id", "total"]}``. ``fields_to_note`` makes that note when the result
is stored. When it is read, the builders (builders.py) consult ``FormerFields``.

``kind`` is a class, and ``data`` is the stored dict of one object. ``stored_name`` gives a field's
key in the data: its alias or its name.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import is_dataclass
from functools import cached_property
from typing import Any, NamedTuple

from .attributes import (
    COLLECTIONS,
    constructor_inputs,
    field_names,
    has_fields,
    is_model,
    stored_name,
)
from .catalogs import get_catalog, has_union_with_objects


class Similarity(NamedTuple):
    """How likely some data is to come from a class. A greater value is more likely."""

    # False if the note shows that the result had no instance of the class.
    is_possible: bool
    common_field_count: int


class FormerFields:
    """The fields that the classes of one result had when it was stored.

    Args:
        noted: The note with the fields of each class, or None if the result has none.
        annotation: The handler's return annotation as it is today.
    """

    def __init__(self, noted: dict[str, list[str]] | None, annotation: Any) -> None:
        self._noted = noted
        self._annotation = annotation
        #: The fields that ``ignore_if_removed`` has ignored so far.
        self.removed: set[str] = set()

    def is_ruled_out(self, kind: Any) -> bool:
        """Return whether the note shows that the result had no instance of this class."""
        if self._noted is None or not isinstance(kind, type):
            return False
        if not has_fields(kind) or kind.__name__ in self._noted:
            return False
        # The note lacks its name, but it may be a noted class that was renamed since.
        current_fields = {stored_name(kind, name) for name in field_names(kind)}
        return current_fields not in self._fields_of_vanished_classes

    def similarity(self, kind: Any, data: Any) -> Similarity:
        """Score how likely the data is from this class: by the note, then by common fields."""
        is_object = isinstance(kind, type) and has_fields(kind) and isinstance(data, dict)
        names = field_names(kind) if is_object else ()
        common_field_count = sum(stored_name(kind, name) in data for name in names)
        return Similarity(not self.is_ruled_out(kind), common_field_count)

    def ignore_if_removed(
        self, kind: Any, data: Any, unknown: set[str], unfilled: set[str]
    ) -> bool:
        """Return whether the ``unknown`` keys are removed fields, and if so remember them.

        Args:
            unknown: The keys of the data that today's class has no field for.
            unfilled: The fields of today's class that the data has no value for.
        """
        if self._noted is None:
            # Any unfilled field may be the new name of an unknown key.
            is_removed = not unfilled and self._may_be_data_of(kind, data)
        else:
            # An unfilled field that the class already had can't be a new name.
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
            if not _allows_extras(kind):
                continue
            former_fields = set(self._noted.get(kind.__name__, ()))
            extras_once_declared = former_fields & instance.model_extra.keys()
            if not extras_once_declared:
                continue
            unset_fields = kind.model_fields.keys() - instance.model_fields_set
            if any(stored_name(kind, name) not in former_fields for name in unset_fields):
                return kind
        return None

    def _may_be_data_of(self, kind: Any, data: Any) -> bool:
        """Return whether data without a note counts as this class's, despite its unknown keys.

        It does if the annotation allows no alternative. In a union it usually doesn't, because the
        data of one class could pass for that of a class with fewer fields.
        """
        if not self._has_union:
            return True
        # A pydantic dataclass ignores unknown keys by itself, so it takes the data unless another
        # class comes closer.
        is_pydantic_dataclass = is_dataclass(kind) and hasattr(kind, "__pydantic_validator__")
        similarity = self.similarity(kind, data)
        return is_pydantic_dataclass and all(
            self.similarity(other, data) <= similarity for other in self._classes
        )

    def _has_closer_namesake(self, kind: Any, data: Any) -> bool:
        """Return whether another class with the same name fits the data better.

        The note doesn't tell the two classes of ``cards.Receipt | banks.Receipt`` apart.
        """
        return self._has_union and any(
            self.similarity(other, data) > self.similarity(kind, data)
            for other in self._classes
            if other.__name__ == kind.__name__
        )

    @cached_property
    def _classes(self) -> list[Any]:
        """The classes that today's return annotation names, directly or in their fields."""
        return list(get_catalog(self._annotation).classes.values())

    @cached_property
    def _fields_of_vanished_classes(self) -> list[set[str]]:
        """The fields of each noted class whose name the annotation no longer has."""
        names = {kind.__name__ for kind in self._classes}
        return [set(fields) for name, fields in (self._noted or {}).items() if name not in names]

    @cached_property
    def _has_union(self) -> bool:
        """Whether the annotation has a union of a model or a dataclass and anything but None."""
        return has_union_with_objects(self._annotation)


def fields_to_note(value: Any, annotation: Any) -> dict[str, list[str]]:
    """Return the note for a result: the fields of each of its classes, by the class's name.

    It is empty if the data itself shows which classes and fields the result had.
    """
    # A dict serves as a set that keeps its order.
    kinds: dict[Any, None] = {}
    is_ambiguous = has_union_with_objects(annotation)
    for instance, inputs in _objects_in(value):
        kind = type(instance)
        kinds[kind] = None
        omits_fields = is_model(kind) and kind.model_fields.keys() - inputs.keys()
        if omits_fields or _allows_extras(kind):
            is_ambiguous = True
    if not is_ambiguous:
        return {}
    noted: dict[str, list[str]] = {}
    for kind in kinds:
        names = [stored_name(kind, name) for name in field_names(kind)]
        # Two classes with the same name share an entry.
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
