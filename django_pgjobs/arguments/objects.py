"""Store pydantic models, dataclasses and enum members as data, and rebuild them by annotation.

``to_storable`` runs at the enqueue, and ``rebuild`` in the worker. Both take the ``function`` (a
handler or a schema) whose parameter ``name`` has the annotation.

An *object* of such a class is stored as its *data*: a dict of the fields that it is constructed
from, or a member's value. The data is *tagged*, which means wrapped in ``Typed``, so that the
worker knows to build the annotated class. A *plain* value, such as a number or a list of strings,
needs none of this. A ``Catalog`` lists the classes that an annotation names, directly or in their
fields.

A handler gets the object that the caller passed. To ensure that, the enqueue builds a copy from
the data. The copy is *exact* if all its attributes have the same types and values as the object's,
which is more than being equal by ``==``. If the data isn't enough, it is stored with *notes*:

- ``@lenient``: the object must be built by the looser rules of LenientBuilder.
- ``@patches``: the attributes to set after building it. See patches.py.
- ``@snapshot``: the whole value, attribute by attribute, if patches don't help. See snapshots.py.
- ``@fingerprint``: a hash that is added to the job's unique, group and limit keys, if an unequal
  object may have the same data. It is unrelated to an error's fingerprint.
- ``@fields``: the fields that a result's classes had. See former_fields.py.

For example, a ``Payment(amount=5)`` has a private attribute ``_key``, which its constructor sets
to a random value. Its data is ``{"amount": 5}``, and a patch can restore the key.

Every such attribute is stored, because we can't tell a generated key from a temporary path. What
each process must compute for itself belongs in a cached property.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Final

from ..conf import get_settings
from ..exceptions import InvalidPayload
from .attributes import ABSENT, enum_members_in, find_difference_path, is_equal, is_plain, to_data
from .builders import Builder, LenientBuilder, Misfit, unknown_field
from .catalogs import Catalog, classes_in, get_catalog, is_data_in_place_of_object, qualified_name
from .codec import FINGERPRINT, MAX_DEPTH, Typed, from_json, to_json
from .former_fields import FormerFields, fields_to_note
from .patches import (
    Patch,
    PatchCollector,
    apply_patches,
    carry_patches,
    has_hidden_attributes,
    without_derived,
)
from .payloads import encode_result, reject_huge
from .signatures import parameter_annotation
from .snapshots import Snapshots, fingerprint
from .typed_text import read_value

__all__ = [
    "add_fields_note",
    "classes_in",
    "distinguishing_state",
    "has_hidden_state",
    "invalid_argument",
    "message_without_input",
    "prepare_for_schedule",
    "rebuild",
    "rebuild_enum_members",
    "rebuild_input",
    "tag_edited_data",
    "to_data",
    "to_storable",
]

_LENIENT: Final = "@lenient"
_PATCHES: Final = "@patches"
_SNAPSHOT: Final = "@snapshot"
_FIELDS: Final = "@fields"
#: The data comes from a person or from ``upcast``, so its scalars may still be text.
_ENTERED: Final = "@entered"
#: The data was edited, and the notes that completed it no longer apply. Building it raises.
_LOST: Final = "@lost"


# Store an object.


def to_storable(
    function: Callable[..., Any], name: str, value: Any, *, is_result: bool = False
) -> Any:
    """Return a value with objects as ``Typed``, and a plain value as it is.

    The value is also returned as it is if its annotation names no class to rebuild. Encoding it
    then reports any object that can't be stored.

    Raises:
        InvalidPayload: the object is far too large, or would not arrive as it is.
    """
    conf = get_settings()
    reject_huge({name: value}, conf.max_stored_payload_bytes, "MAX_STORED_PAYLOAD_BYTES")
    # A member of TextChoices passes for a plain value, so look for enum members too.
    if is_plain(value) and next(enum_members_in(value), None) is None:
        return value
    catalog = get_catalog(parameter_annotation(function, name))
    if not catalog.has_objects or _stays_plain(value, catalog):
        return value
    # One of the classes has a field whose type can't be stored.
    if catalog.problems:
        raise invalid_argument(name, f"may not arrive as it was passed: {catalog.problems[0]}.")
    try:
        return _to_typed(function, name, value, catalog, is_result=is_result)
    except RecursionError:
        problem = f"refers to itself, or is deeper than {MAX_DEPTH} levels."
        raise invalid_argument(name, problem) from None


def _stays_plain(value: Any, catalog: Catalog) -> bool:
    """Return whether a value's enum members are stored as plain values.

    They are if the annotation doesn't name their class.
    """
    if not is_plain(value):
        return False
    member_classes = (qualified_name(type(member)) for member in enum_members_in(value))
    return not any(member_class in catalog.classes for member_class in member_classes)


def _to_typed(
    function: Callable[..., Any], name: str, value: Any, catalog: Catalog, *, is_result: bool
) -> Typed:
    """Return an object's data, with the smallest notes that make it arrive unchanged.

    If no notes achieve that, raise InvalidPayload.
    """
    annotation = parameter_annotation(function, name)
    # Build a copy from the data alone, as a worker would.
    encoded = _encode_data(name, value, is_result=is_result)
    first_copy, notes = _build_copy(name, value, encoded, annotation)
    if not is_equal(first_copy, value):
        notes[FINGERPRINT] = fingerprint(value)
    data = from_json(encoded).data

    # Try each set of additional notes, until a copy that is built with them is exact.
    changed_path = _locate_change(value, first_copy)
    advice = "Keep data in fields of the annotated types, and the rest in cached properties."
    try:
        for additions in _candidate_notes(value, first_copy, catalog):
            candidate = Typed(data, notes | additions)
            if additions:
                as_stored = from_json(to_json(candidate, (name,)))
                changed_path = _locate_change(value, _rebuild(as_stored, annotation))
            if changed_path is None:
                return candidate
    except (TypeError, ValueError, AttributeError, InvalidPayload) as error:
        advice = f"The cause is that {_describe_without_data(error, catalog)}"

    # No notes gave an exact copy.
    problem = (
        f"would not arrive equal in type and state: {name}{changed_path or ''} changes. {advice}"
    )
    raise invalid_argument(name, problem)


def _encode_data(name: str, value: Any, *, is_result: bool) -> Any:
    """Return an object's tagged data as JSON. ``from_json`` makes a new copy of it each time."""
    typed = Typed(to_data(value))
    if is_result:
        # Refuse a result that is too large now, because building its copy costs far more.
        encode_result(typed, max_bytes=get_settings().max_payload_bytes)
    return to_json(typed, (name,))


def _locate_change(sent: Any, arrived: Any) -> str | None:
    """Return where a copy differs, such as ".key". That may be "". None means it is exact."""
    try:
        return find_difference_path(sent, arrived)
    except RecursionError:
        # What a constructor derives, such as a graph, may be far deeper than the data.
        return ""


def _build_copy(
    name: str, value: Any, encoded: Any, annotation: Any
) -> tuple[Any, dict[str, Any]]:
    """Return what a worker would build from the data alone, and the notes that it would need.

    The copy is ABSENT if neither builder can make one, so that a snapshot is tried next.
    """
    # Validators may raise anything, and may change the data that they are given.
    with suppress(Exception):
        return Builder().build(from_json(encoded).data, annotation), {}
    try:
        return LenientBuilder().build(from_json(encoded).data, annotation), {_LENIENT: True}
    except Exception as error:
        if is_data_in_place_of_object(value, annotation):
            # The caller has passed the wrong type.
            problem = _describe_without_data(error, get_catalog(annotation))
            raise invalid_argument(name, f"cannot be rebuilt: {problem}") from None
    return ABSENT, {}


def _candidate_notes(value: Any, built: Any, catalog: Catalog) -> Iterator[dict[str, Any]]:
    """Yield the notes that may turn ``built`` into ``value``: first patches, then a snapshot.

    The first notes are empty if there is nothing to patch.
    """
    snapshots = Snapshots(catalog, budget=get_settings().max_stored_payload_bytes)
    collector = PatchCollector(snapshots)
    if collector.try_to_patch(value, built, path=[]):
        yield {_PATCHES: collector.patches} if collector.patches else {}
    yield {_SNAPSHOT: snapshots.take(value)}


# Read and change the notes of a stored object.


def add_fields_note(function: Callable[..., Any], name: str, value: Any, typed: Typed) -> Typed:
    """Note the fields of a result's classes, unless its data or its snapshot shows them."""
    if _SNAPSHOT in typed.notes:
        return typed
    noted = fields_to_note(value, parameter_annotation(function, name))
    return Typed(typed.data, typed.notes | {_FIELDS: noted}) if noted else typed


def has_hidden_state(value: Any) -> bool:
    """Return whether a stored argument has attributes that its data neither shows nor gives."""
    if not isinstance(value, Typed):
        return False
    return any(map(has_hidden_attributes, value.notes.get(_PATCHES, ())))


def distinguishing_state(value: Any) -> list[Any]:
    """Return what tells a stored argument apart from others with the same data."""
    notes = value.notes if isinstance(value, Typed) else {}
    # The attributes that the constructor computes from the data tell nothing apart.
    patches = without_derived(notes.get(_PATCHES, []))
    return [notes.get(FINGERPRINT), notes.get(_SNAPSHOT), *filter(has_hidden_attributes, patches)]


def prepare_for_schedule(typed: Typed) -> Typed:
    """Let each run of a schedule derive an object's attributes, such as today's date, itself."""
    notes = dict(typed.notes)
    if patches := without_derived(notes.pop(_PATCHES, [])):
        notes[_PATCHES] = patches
    return Typed(typed.data, notes)


def tag_edited_data(data: Any, previous: Any = None) -> Typed:
    """Tag data that a person or ``upcast`` has made, perhaps from a ``previous`` stored argument.

    The notes of that argument are carried over as far as they still apply.
    """
    old_notes: dict[str, Any] = {}
    if isinstance(previous, Typed):
        old_notes = previous.notes
        if previous.data == data:
            return Typed(data, old_notes)
    new_notes: dict[str, Any] = {_LENIENT: True} if _LENIENT in old_notes else {}
    new_notes[_ENTERED] = True
    patches: list[Patch] | None = []
    if _PATCHES in old_notes:
        patches = carry_patches(old_notes[_PATCHES], previous.data, data)
    if patches:
        new_notes[_PATCHES] = patches
    elif patches is None or _SNAPSHOT in old_notes or _LOST in old_notes:
        # Attributes are lost: the patches no longer fit, and a snapshot never survives an edit.
        new_notes[_LOST] = True
    return Typed(data, new_notes)


# Rebuild an object.


def rebuild(
    function: Callable[..., Any], name: str, value: Any, *, is_result: bool = False
) -> Any:
    """Reverse :func:`to_storable`. An untagged value is never converted, so a dict stays one.

    Raises:
        InvalidPayload: the data doesn't fit. The message has no part of the data.
    """
    return _rebuild_or_explain(function, name, value, _describe_without_data, is_result=is_result)


def rebuild_enum_members(function: Callable[..., Any], name: str, plain: Any) -> Any:
    """Like ``rebuild``, for a value whose enum members were stored as their plain values."""
    # Only the LenientBuilder looks into an alias or a TypedDict.
    notes = {} if classes_in(parameter_annotation(function, name)) else {_LENIENT: True}
    return rebuild(function, name, Typed(plain, notes))


def rebuild_input(function: Callable[..., Any], name: str, value: Any) -> Any:
    """Like ``rebuild``, with validators' messages, for the person who has entered the data."""
    return _rebuild_or_explain(
        function, name, value, lambda error, _: message_without_input(error)
    )


def _rebuild_or_explain(
    function: Callable[..., Any],
    name: str,
    value: Any,
    explain: Callable[[Exception, Catalog], str],
    *,
    is_result: bool = False,
) -> Any:
    """Rebuild a tagged value, or raise InvalidPayload with the message from ``explain``."""
    if not isinstance(value, Typed):
        return value
    problem = "the parameter is missing, or its class is not imported at run time."
    if (annotation := parameter_annotation(function, name)) is not None:
        try:
            return _rebuild(value, annotation, is_result=is_result)
        except Exception as error:
            problem = explain(error, get_catalog(annotation))
    # Outside the except block, so that no traceback has the original error.
    raise invalid_argument(name, f"cannot be rebuilt: {problem}")


def _rebuild(typed: Typed, annotation: Any, *, is_result: bool = False) -> Any:
    """Restore an object from its snapshot, or build it from its data and apply its patches."""
    notes = typed.notes
    # A result's classes may have lost fields since it was stored, whose data is then ignored.
    former = FormerFields(notes.get(_FIELDS), annotation) if is_result else None
    if not notes:
        return Builder(former=former).build(typed.data, annotation)
    catalog = get_catalog(annotation)
    if not catalog.has_objects:
        # The annotation no longer names a class that the notes could apply to.
        return Builder(former=former).build(typed.data, annotation)
    if _LOST in notes:
        raise Misfit(
            "its data was changed, but the object has state that the data lacks. "
            "Enqueue a new job, or return the object itself from upcast."
        )
    snapshots = Snapshots(catalog, is_result=is_result)
    if _SNAPSHOT in notes:
        return snapshots.restore(notes[_SNAPSHOT])
    built = _choose_builder(notes, former).build(typed.data, annotation)
    # A model that allows extra fields would hide a renamed field among them.
    if former is not None and (kind := former.find_renamed_extra(built)) is not None:
        raise unknown_field(kind)
    removed_fields = former.removed if former else ()
    apply_patches(built, notes.get(_PATCHES, []), snapshots, removed_fields)
    return built


def _choose_builder(notes: dict[str, Any], former: FormerFields | None) -> Builder:
    if _ENTERED in notes:
        # read_value() converts text to the annotated type, such as "12.50" to a Decimal.
        return LenientBuilder(read_value)
    if _LENIENT in notes:
        return LenientBuilder(former=former)
    return Builder(former=former)


# Errors.


def _describe_without_data(error: Exception, catalog: Catalog) -> str:
    """Describe an error only in the words of the code: classes, fields and kinds of errors."""
    if isinstance(error, Misfit):
        return str(error)
    if not (details := _pydantic_errors(error)):
        return f"constructing it raised {type(error).__name__}."
    problems = []
    for detail in details:
        # Hide each part of the location that isn't a field's name, such as a dict's key.
        path = ".".join(part if part in catalog.names else "*" for part in detail["loc"])
        problem = "Field required" if detail["type"] == "missing" else detail["type"]
        problems.append(f"{path}: {problem}" if path else problem)
    return "; ".join(dict.fromkeys(problems))


def message_without_input(error: Exception) -> str:
    """Return an error's message without the input that pydantic quotes, for the input's author.

    It still has dict keys, and whatever a validator says.
    """
    lines = [
        f"{'.'.join(map(str, detail['loc']))}: {detail['msg']}"
        for detail in _pydantic_errors(error)
    ]
    return "; ".join(lines) or str(error)


def _pydantic_errors(error: Any) -> list[Any]:
    # Other libraries' errors have an attribute of this name too.
    with suppress(AttributeError, TypeError):
        return list(error.errors(include_url=False, include_context=False, include_input=False))
    return []


def invalid_argument(name: str, problem: str) -> InvalidPayload:
    """Return the error for an argument. ``problem`` continues the sentence after its name."""
    return InvalidPayload(f"The argument {name} {problem}", argument=name)
