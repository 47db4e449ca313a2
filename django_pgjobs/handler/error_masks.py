"""Replace the values of encrypted arguments in an error's text by the names of those arguments.

Errors are stored and logged unencrypted, so that operators can search and group them. After
masking, a unique violation reads ``Key (iban)=([iban])``. This is best effort: it finds a value as
Python, JSON and URLs usually write it, but not a part of it or something derived from it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote, quote_plus
from uuid import UUID
from weakref import WeakKeyDictionary

from ..arguments.attributes import constructor_inputs, has_fields
from ..arguments.codec import Typed, from_json
from ..conf import get_settings
from ..definitions.definition import JobDefinition
from ..definitions.files import FILE_MARK, referenced_files
from ..definitions.privacy.encryption import decrypt_arguments, encrypted_names, has_encrypted
from ..definitions.privacy.protection import names_to_encrypt
from .context import JobContext
from .errors import MAX_TRACEBACK, storable, whole_traceback

if TYPE_CHECKING:
    from ..store.claim.claiming import ClaimedJob

#: Shorter values would match status codes and ordinary words.
_SHORTEST: Final = 4

#: A shorter value is masked only as a whole word, so that "shop" leaves "workshop" alone.
_SHORTEST_INSIDE_WORD: Final = 12

#: A traceback's line that names a frame. Error groups read their location from it.
_FRAME: Final = re.compile(r'^([ |]*File ".*", line \d+.*)$', re.MULTILINE)


class MaskedError(Exception):
    """Is logged in place of an error that quotes an encrypted argument, or is too long.

    Its message is the masked and shortened traceback of that error. It is never raised.
    """


class ErrorMask:
    """Masks the encrypted arguments of the jobs in one handler call."""

    def __init__(self) -> None:
        # The argument's name for each spelling of each value.
        self._names: dict[str, str] = {}
        # All jobs of a chunk fail with the same text.
        self._masked: dict[str, str] = {}

    def add(self, arguments: Mapping[str, Any]) -> None:
        """Mask these decoded arguments too."""
        for name, argument in arguments.items():
            for value in _scalars(argument):
                for text in _spellings(value):
                    if len(text) >= _SHORTEST:
                        self._names.setdefault(text, name)

    def apply(self, text: str, limit: int) -> str:
        """Return the masked text, with at most ``limit`` characters if it has changed."""
        if text not in self._masked:
            self._masked[text] = self._replace_values(text)
        masked = self._masked[text]
        return text if masked == text else storable(masked, limit)

    def _replace_values(self, text: str) -> str:
        # A large argument has too many values to search the text for each.
        starts = {text[index : index + _SHORTEST] for index in range(len(text))}
        found = [value for value in self._names if value[:_SHORTEST] in starts and value in text]
        if not found:
            return text
        # Longest first, because one value may start with another.
        found.sort(key=len, reverse=True)
        pattern = re.compile("|".join(map(_pattern_for, found)))
        # Every other part is a frame's line.
        parts = _FRAME.split(text)
        parts[::2] = [pattern.sub(self._placeholder, part) for part in parts[::2]]
        return "".join(parts)

    def _placeholder(self, match: re.Match[str]) -> str:
        return f"[{self._names[match[0]]}]"


#: The mask of each attempt that has had an error, or None if it needs none.
_masks: Final[WeakKeyDictionary[JobContext, ErrorMask | None]] = WeakKeyDictionary()


def prepare_mask(
    definition: JobDefinition | None, call: Sequence[tuple[ClaimedJob, JobContext]]
) -> None:
    """Build the mask that the jobs of a handler call share. Never raises."""
    mask = None
    for job, context in call:
        if has_encrypted(job.payload) or FILE_MARK in job.payload:
            # If the arguments can't be read, the handler never had them.
            with suppress(Exception):
                if arguments := _read_encrypted(definition, job, context):
                    mask = mask or ErrorMask()
                    mask.add(arguments)
    _masks.update({context: mask for _job, context in call})


def loggable(error: BaseException, mask: ErrorMask | None) -> BaseException:
    """Return the error, or a ``MaskedError`` if a log handler would print too much of it."""
    whole = whole_traceback(error)
    text = storable(whole, MAX_TRACEBACK)
    masked = text if mask is None else mask.apply(text, MAX_TRACEBACK)
    if masked == text and len(whole) <= MAX_TRACEBACK:
        return error
    return MaskedError(f"\n{masked.rstrip()}")


def is_mask_prepared(context: JobContext) -> bool:
    """Return whether ``prepare_mask`` was called for an attempt."""
    return context in _masks


def find_mask(context: JobContext) -> ErrorMask | None:
    """Return the mask that ``prepare_mask`` has built for an attempt, if it needs one."""
    return _masks.get(context)


def _read_encrypted(
    definition: JobDefinition | None, job: ClaimedJob, context: JobContext
) -> dict[str, Any]:
    """Return the values of a job's encrypted arguments, by the names that its caller uses."""
    stored = json.loads(job.payload)
    # Decrypt them again, because the handler may have changed its own copy.
    tokens = {name: stored[name] for name in encrypted_names(stored)}
    decrypted = decrypt_arguments(tokens, job_name=job.job_name, tenant_id=job.tenant_id)
    arguments = {name: from_json(value) for name, value in decrypted.items()}
    if definition is None:
        return arguments
    # Reading a file again could block an event loop, so for those the handler's copy has to do.
    in_files = referenced_files(stored).keys() & context.arguments.keys()
    for name in names_to_encrypt(definition, in_files, by_default=get_settings().encrypt):
        arguments[name] = context.arguments[name]
    return definition.lifecycle.call_arguments(definition, arguments)


def _scalars(value: Any) -> Iterator[object]:
    """Yield the values in an argument. A dict's keys are left out, being mostly field names."""
    if isinstance(value, Typed):
        value = [value.data, value.notes]
    elif has_fields(type(value)):
        value = constructor_inputs(value)
    if isinstance(value, dict):
        value = list(value.values())
    if isinstance(value, list | tuple | set | frozenset):
        for part in value:
            yield from _scalars(part)
    elif isinstance(value, str | int | float | Decimal | UUID | date) and type(value) is not bool:
        yield value


def _spellings(value: object) -> set[str]:
    """Return the ways in which an error usually quotes a value."""
    text = str(value)
    spellings = {text, text.lower(), text.upper()}
    if isinstance(value, date):
        spellings |= {value.isoformat(), repr(value)}
    elif not (text.isascii() and text.isalnum()):
        spellings |= {repr(text)[1:-1], json.dumps(text)[1:-1], repr(text.encode())[2:-1]}
        spellings |= {quote(text), quote(text, safe=""), quote_plus(text)}
    return spellings


def _pattern_for(value: str) -> str:
    literal = re.escape(value)
    if len(value) >= _SHORTEST_INSIDE_WORD:
        return literal
    return rf"(?<![^\W_]){literal}(?![^\W_])"
