"""Remove passwords and API keys from the arguments that a completed job leaves in the history.

Only text is removed: by its name, or as the password of a URL. The names are fewer than those that
cause a warning (secret_values.py): a ``page_token`` or a payment's ``authorization`` is an id,
which clones and queries need. ``redact`` alone removes nothing, because an erasure must still find
personal data.

Dead and cancelled jobs keep everything, since their hooks and redrives run with it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Any, Final

from ...conf import get_settings
from ..registry import registry
from .codec import ARRAY_TAGS, NOTED, TYPED, split_tag
from .payloads import encode
from .task_arguments import ARGS

if TYPE_CHECKING:
    from ..definition import JobDefinition

#: Replaces a secret. It is stored, so it can't change.
REMOVED: Final = "[removed when the job completed]"

#: Occurs in JSON that has that placeholder as a whole string, or as the password of a URL.
_PLACEHOLDER: Final = re.compile(rf'"{re.escape(REMOVED)}"|:{re.escape(REMOVED)}@')

#: The start of a URL up to its host. As for urlsplit(), the password ends at the last "@".
_URL_WITH_PASSWORD: Final = re.compile(r"\A([A-Za-z][\w+.-]*://[^\s/?#:]*:)[^\s/?#]+@")

#: Occurs in JSON that may have such a URL.
_USER_AND_PASSWORD: Final = re.compile(r'://[^\s/?#:"]*:[^\s/?#]+@')

#: The end of a secret's name, as in ``smtp_password``, ``clientSecret`` and ``password1``.
_NAME: Final = re.compile(
    r"(?:pass(?:word[12]?|wd|phrase)|secret|(?:api|private|secret|access)[_-]?key"
    r"|(?:access|api|auth|bearer|refresh|secret)[_-]?token)\Z",
    re.IGNORECASE,
)
_LONGEST_NAME: Final = len("refresh_token")

#: The end of a key in JSON that may match ``_NAME``. It starts with a literal, which is fast.
_END_OF_KEY: Final = re.compile(r'":(?<=(?i:ord|rd1|rd2|swd|ase|ret|key|ken)":)')

#: The tags whose content is part of the value that has the name.
_CONTAINER_TAGS: Final = frozenset({*ARRAY_TAGS, TYPED, NOTED})


def clean_arguments(payload: str, definition: JobDefinition | None) -> str | None:
    """Return those arguments in a JSON payload that have secrets, without them. Never raises.

    The result is a JSON object, or None if there is nothing to remove.
    """
    # A Celery task is stored as a message, whose parts are text.
    if definition is not None and definition.is_foreign:
        return None
    parameters = definition.task_parameters if definition else ()
    redacted = definition.redact if definition else ()
    # This runs for every success, so rule out most jobs without parsing their payload.
    for name in (*parameters, *redacted):
        if _is_secret(name, redacted):
            return _clean_payload(payload, parameters, redacted)
    for key in _END_OF_KEY.finditer(payload):
        if _NAME.search(payload, key.start() - _LONGEST_NAME, key.start()):
            return _clean_payload(payload, parameters, redacted)
    if "://" in payload and _USER_AND_PASSWORD.search(payload):
        return _clean_payload(payload, parameters, redacted)
    return None


def clean_arguments_of(job_name: str, payload: str) -> str | None:
    """Like ``clean_arguments``, for a job that completes outside its own attempt."""
    return clean_arguments(payload, registry.peek(job_name))


def has_placeholder(payload: str) -> bool:
    """Return whether a secret was removed from some JSON."""
    return _PLACEHOLDER.search(payload) is not None


def _clean_payload(
    payload: str, parameters: Sequence[str], redacted: Collection[str]
) -> str | None:
    if get_settings().secrets == "allow":
        return None
    try:
        stored = json.loads(payload)
        cleaned = {name: _clean(value, name, redacted) for name, value in stored.items()}
        if parameters and ARGS in stored:
            cleaned[ARGS] = _clean_positional(cleaned[ARGS], parameters, redacted)
        changed = {name: value for name, value in cleaned.items() if value != stored[name]}
        return encode(changed) if changed else None
    except (AttributeError, RecursionError, ValueError):
        # SQL can store any JSON as a payload.
        return None


def _is_secret(name: str, redacted: Collection[str]) -> bool:
    if name in redacted and name.lower().endswith("token"):
        return True
    return _NAME.search(name) is not None


def _clean(value: Any, name: str, redacted: Collection[str]) -> Any:
    """Return an encoded value without its secrets. ``name`` is its argument or its key."""
    tag, content = split_tag(value)
    if tag in _CONTAINER_TAGS:
        return {tag: _clean(content, name, redacted)}
    if isinstance(value, dict):
        return {key: _clean(part, key, redacted) for key, part in value.items()}
    if isinstance(value, list):
        return [_clean(part, name, redacted) for part in value]
    if not isinstance(value, str) or value == "":
        return value
    if _is_secret(name, redacted):
        return REMOVED
    return _URL_WITH_PASSWORD.sub(rf"\1{REMOVED}@", value)


def _clean_positional(args: Any, parameters: Sequence[str], redacted: Collection[str]) -> Any:
    """Return a task's encoded ``args`` without the secrets that its parameters name."""
    tag, content = split_tag(args)
    if tag in ARRAY_TAGS:
        return {tag: _clean_positional(content, parameters, redacted)}
    if not isinstance(args, list):
        return args
    named = [_clean(value, name, redacted) for value, name in zip(args, parameters, strict=False)]
    return named + args[len(named) :]
