"""Parse a limit's key as a person types it, using the type annotations of the limit's jobs.

A limit with ``by`` is counted separately for each value of those arguments, which is its *key*.
The type matters, because the number 7 and the string "7" are different keys.
"""

from __future__ import annotations

from types import NoneType
from typing import Any, get_args, get_origin

from ..arguments.attributes import COLLECTIONS, has_fields
from ..arguments.builders import LenientBuilder
from ..arguments.catalogs import classes_in, is_union, underlying_type
from ..arguments.objects import message_without_input
from ..arguments.payloads import decode_stored
from ..arguments.signatures import parameter_annotation
from ..arguments.typed_text import read_alternatives, read_json, read_value
from ..definitions.definition import JobDefinition
from ..definitions.gates.keys import arguments_key, encoded_argument
from ..definitions.gates.limits import Limit
from ..definitions.registry import registry
from ..exceptions import InvalidPayload, OperationError
from ..parsing import ParseError, short_repr
from ..parsing.errors import gettext_noop
from ..utils.translation import gettext as _


def read_key_part(limit: Limit, name: str, text: str) -> Any:
    """Return the value of the argument ``name``, which is in the limit's ``by``.

    Raises:
        OperationError: the text is no such value, or could be several.
    """
    try:
        first, *others = read_keys(limit, name, text).values()
    except ParseError as error:
        raise OperationError(f"{name}: {error.translated}") from None
    if others:
        problem = _(
            "%(name)s: %(text)s could be text or another type of value. Put text in double "
            "quotes. Otherwise, annotate the parameter with one type, or use change_limit()."
        )
        raise OperationError(problem % {"name": name, "text": short_repr(text)})
    return first


def read_keys(limit: Limit, name: str, text: str) -> dict[str, Any]:
    """Return each value that the text could mean, by its key. Raise ParseError if none."""
    values: dict[str, Any] = {}
    errors: list[ParseError] = []
    for job in registry:
        if not any(other.name == limit.name and name in other.by for other in job.limits):
            continue
        try:
            values |= _read_keys_of_job(job, name, text)
        except ParseError as error:
            errors.append(error)
    if not values:
        raise errors[0]
    return values


def _read_keys_of_job(job: JobDefinition, name: str, text: str) -> dict[str, Any]:
    """Return each value that ``text`` could mean as one job's argument ``name``, by its key."""
    annotation = parameter_annotation(job.annotation_source(name), name)
    if _is_entered_as_json(annotation):
        values = [_parse_json_value(text, annotation)]
    else:
        values = read_alternatives(job.annotation_source(name), name, text)
    try:
        return {
            arguments_key({name: encoded_argument(value, name)}, [name]): value for value in values
        }
    except InvalidPayload as error:
        raise ParseError("%(cause)s", cause=error) from None


def _is_entered_as_json(annotation: Any) -> bool:
    """Return whether the annotation is an object, tuple or set. People enter those as JSON."""
    annotation = underlying_type(annotation)
    if is_union(annotation):
        members = [member for member in get_args(annotation) if member is not NoneType]
        return all(map(_is_entered_as_json, members))
    kind = get_origin(annotation) or annotation
    return kind in (tuple, set, frozenset) or any(map(has_fields, classes_in(annotation)))


def _parse_json_value(text: str, annotation: Any) -> Any:
    """Parse ``text`` as JSON, and build a value of the annotated type from it."""
    data = read_json(text)
    try:
        # The Limits tab shows a key with its type tags, such as {"$uuid": …}. Decode those, so
        # that the key can be pasted from there.
        value = LenientBuilder(read_value).build(decode_stored(data), annotation)
    except Exception as error:
        # A class's own validators may raise anything.
        raise ParseError("%(cause)s", cause=message_without_input(error)) from None
    is_scalar = not (isinstance(value, (*COLLECTIONS, dict, NoneType)) or has_fields(type(value)))
    if is_scalar:
        # The message names a list as the expected type, even if the annotation is an object.
        raise ParseError(gettext_noop("%(value)s is not a valid %(type)s."), text, type="list")
    return value
