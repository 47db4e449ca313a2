"""Remove passwords and API keys from the arguments and meta that a completed job leaves behind.

Only text is removed: by its name, by its form, or as the password of a URL. The names and forms
are fewer than those that look like a secret (secret_values.py): a ``page_token`` or a payment's
``authorization`` is an id, which clones need. ``redact`` alone removes nothing,
because an erasure must still find personal data.

Until then, an argument with such text is encrypted automatically. Dead and cancelled jobs keep it
that way, since their hooks and redrives run with it. An argument that only looks like a secret is
encrypted too, and stays so.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from ...arguments.codec import ARRAY_TAGS, INT_KEYS, NOTED, TYPED, split_tag
from ...arguments.payloads import encode
from ...arguments.secret_values import find_secret, find_suspect, is_suspect_text
from ...arguments.task_arguments import ARGS, name_arguments
from ...conf import get_settings
from ...schema.job_meta import DATA, read_meta_entry
from ...schema.mail_names import EMAIL_JOBS
from ..registry import registry
from . import encryption
from .protection import names_in_payload_keys, names_to_encrypt

if TYPE_CHECKING:
    from ..definition import JobDefinition

#: Replaces a secret. It is stored, so it can't change.
REMOVED: Final = "[removed when the job completed]"

#: Occurs in JSON that has that placeholder as a whole string, or as the password of a URL.
_PLACEHOLDER: Final = re.compile(rf'"{re.escape(REMOVED)}\\?"|:{re.escape(REMOVED)}@')

#: The start of a URL up to its host. As for urlsplit(), the password ends at the last "@".
_URL_WITH_PASSWORD: Final = re.compile(r"\A([A-Za-z][\w+.-]*://[^\s/?#:]*:)[^\s/?#]+@")

#: Occurs in JSON that may have such a URL.
_USER_AND_PASSWORD: Final = re.compile(r'://[^\s/?#:"]*:[^\s/?#]+@')

#: The end of a secret's name, as in ``smtp_password``, ``clientSecret`` and ``password1``.
_NAME: Final = re.compile(
    r"(?:(?:pass(?:word|wd|phrase)|pwd)(?:s|[_-]?(?:[12]|again|confirm(?:ation)?|repeat))?|secret"
    r"|(?:api|private|secret|access)[_-]?keys?"
    r"|(?:access|api|auth|bearer|refresh|secret)[_-]?tokens?)\Z",
    re.IGNORECASE,
)
_LONGEST_NAME: Final = len("passphrase_confirmation")

#: The end of a key in JSON that may match ``_NAME``. It starts with a literal, which is fast.
_END_OF_KEY: Final = re.compile(
    r'":(?<=(?i:word|ords|sswd|.pwd|.wds|rase|ases|..[de_-][12]|gain|firm|peat|cret|.key|keys'
    r'|oken|kens|tion)":)(?<!(?i:[^a]tion)":)(?<!(?i:[^mz]ation)":)'
)

#: How the keys of well-known services start. A JWT or an AWS key id may be only an id.
_FORMS: Final = (
    r"-----BEGIN [A-Z ]*PRIVATE KEY|sk_(?:live|test)_[^\W_]{16}|rk_(?:live|test)_[^\W_]{16}"
    r"|sk-(?:ant|proj)-[\w-]{40}|whsec_[\w+/]{24}|SG\.[\w-]{22}\.|gh[opsru]_[^\W_]{36}"
    r"|github_pat_\w{22}|glpat-[\w-]{20}|xox[abeprs]-\d|AIza[\w-]{35}|npm_[^\W_]{36}|pypi-AgE"
    r"|Bearer (?=\S*\d)[\w.~+/=-]{12}"
)
_SECRET_VALUE: Final = re.compile(_FORMS, re.ASCII)

#: Occurs in JSON that has such a value.
_SECRET_IN_JSON: Final = re.compile(f'"(?:{_FORMS})', re.ASCII)

#: An HTTP credential, if its name is ``Authorization``. "Basic approval" is ordinary text.
_CREDENTIAL: Final = re.compile(
    r"(?i:bearer) \S+|(?i:api-?key|basic|bot|token) (?![A-Z]?[a-z]+\Z)\S+"
)
_AUTHORIZATION: Final = "authorization"

#: The parts of a Celery message.
_MESSAGE: Final = ("envelope", "body")

#: The tags whose content is part of the value that has the name.
_CONTAINER_TAGS: Final = frozenset({*ARRAY_TAGS, INT_KEYS, TYPED, NOTED})


def clean_arguments(
    payload: str, meta: str | None, definition: JobDefinition | None
) -> str | None:
    """Return those parts of a job that have secrets, without them. Never raises.

    The result is None if there is nothing to remove. Otherwise it is a JSON object, whose
    ``payload`` and ``meta`` each have the entries to replace in that column, if there are any.
    Its ``tokens`` are the encrypted arguments that those entries may replace.
    """
    if payload == "{}" and meta is None:
        return None
    cleaned: dict[str, Any] = {}
    if '"$encrypted"' in payload or _may_have_secret(payload, definition):
        cleaned = _clean_payload(payload, definition)
    if meta is not None and f'"{DATA}"' in meta and _may_have_secret(meta, None):
        cleaned["meta"] = _clean_entries({DATA: read_meta_entry(meta, DATA)}, None)
    if not any(cleaned.values()) or get_settings().secrets == "allow":
        return None
    return encode({column: entries for column, entries in cleaned.items() if entries})


def clean_arguments_of(job_name: str, payload: str, meta: str | None) -> str | None:
    """Like ``clean_arguments``, for a job that completes outside its own attempt."""
    return clean_arguments(payload, meta, registry.peek(job_name))


def find_secret_names(payload: str, definition: JobDefinition) -> list[str]:
    """Return the readable arguments that have a secret or look like one."""
    if definition.name in EMAIL_JOBS:
        content = json.loads(payload).get("content")
        return ["content"] if content and isinstance(content, str) else []
    may_lose_some = _may_have_secret(payload, definition)
    # The payload of a task lacks the names of its positional arguments.
    needs_parsing = definition.is_foreign or _has_suspect_name(*definition.task_parameters)
    if not (may_lose_some or needs_parsing or is_suspect_text(payload)):
        return []
    stored = json.loads(payload)
    removed = _clean_entries(stored, definition) if may_lose_some else {}
    if definition.is_foreign:
        is_suspect = removed or find_secret(payload) or _is_suspect_message(stored, definition)
        return [name for name in _MESSAGE if is_suspect and isinstance(stored.get(name), str)]
    return [
        name
        for name, value in stored.items()
        if name in removed or find_suspect(definition.by_name({name: value}))
    ]


def select_automatic_names(
    secret_names: list[str], definition: JobDefinition, *, has_own_key: bool = False
) -> list[str]:
    """Return those of ``find_secret_names`` to encrypt although the job doesn't declare that."""
    if definition.name in EMAIL_JOBS:
        return secret_names
    in_keys = names_in_payload_keys(definition, has_own_key=has_own_key)
    return [name for name in secret_names if encrypts_secrets(definition) and name not in in_keys]


def encrypts_secrets(definition: JobDefinition) -> bool:
    """Return whether a job's arguments with secrets are encrypted automatically."""
    return definition.encrypt is not False and get_settings().secrets != "allow"


def has_placeholder(payload: str) -> bool:
    """Return whether a secret was removed from some JSON."""
    return _PLACEHOLDER.search(payload) is not None


def _may_have_secret(text: str, definition: JobDefinition | None) -> bool:
    """Rule out most JSON without parsing it, because this runs for every enqueue and success."""
    if definition is not None:
        for name in (*definition.task_parameters, *definition.redact):
            if is_secret_name(name, definition.redact):
                return True
        if definition.is_foreign:
            # A Celery task is stored as a message, whose parts are JSON inside text.
            text = text.replace('\\"', '"')
    for key in _END_OF_KEY.finditer(text):
        name = text[max(key.start() - _LONGEST_NAME, 0) : key.start()]
        if _NAME.search(name) or name.lower().endswith(_AUTHORIZATION):
            return True
    if "://" in text and _USER_AND_PASSWORD.search(text):
        return True
    return _SECRET_IN_JSON.search(text) is not None


def _clean_payload(payload: str, definition: JobDefinition | None) -> dict[str, Any]:
    """Return ``payload`` and ``tokens``. What remains of an automatic token is not encrypted."""
    with suppress(RecursionError, ValueError):
        # SQL can store any JSON as a payload.
        if isinstance(stored := json.loads(payload), dict):
            undeclared = dict(stored)
            if definition is not None:
                for name in names_to_encrypt(
                    definition, stored, by_default=get_settings().encrypt
                ):
                    del undeclared[name]
            plain = encryption.decrypt_automatic(undeclared)
            entries = _clean_entries(stored | plain, definition)
            tokens = {name: stored[name] for name in entries if name in plain}
            return {"payload": entries, "tokens": tokens}
    return {}


def _clean_entries(stored: dict[str, Any], definition: JobDefinition | None) -> dict[str, Any]:
    """Return the entries that have secrets, without them."""
    parameters = definition.task_parameters if definition else ()
    redacted = definition.redact if definition else ()
    try:
        if definition and definition.is_foreign:
            return _clean_message(stored, parameters)
        cleaned = {name: _clean(value, name, redacted) for name, value in stored.items()}
        if parameters and ARGS in stored:
            cleaned[ARGS] = _clean_positional(cleaned[ARGS], parameters, redacted)
        return {name: value for name, value in cleaned.items() if value != stored[name]}
    except (LookupError, RecursionError, TypeError, ValueError):
        # It is nested too deeply, or is a message that is encrypted or isn't JSON.
        return {}


def _clean_message(stored: dict[str, Any], parameters: Sequence[str]) -> dict[str, str]:
    """Return both parts of a Celery message without their secrets, or nothing if it has none."""
    envelope = json.loads(stored["envelope"])
    call = json.loads(stored["body"])
    args, *rest = (_clean(part, "", ()) for part in call)
    cleaned = [_clean_positional(args, parameters, ()), *rest]
    if cleaned == call:
        return {}
    # These quote the arguments.
    envelope["headers"] |= {"argsrepr": "", "kwargsrepr": ""}
    return {"envelope": json.dumps(envelope), "body": json.dumps(cleaned)}


@cache
def _has_suspect_name(*names: str) -> bool:
    return find_suspect(dict.fromkeys(names, "…")) is not None


def _is_suspect_message(stored: dict[str, Any], definition: JobDefinition) -> bool:
    """Return whether a Celery message in JSON has an argument that looks like a secret."""
    try:
        args, kwargs, embed = json.loads(stored["body"])
        arguments = (embed or {}) | name_arguments(args, kwargs, definition.task_parameters)
    except (LookupError, RecursionError, TypeError, ValueError):
        return False
    return find_suspect(arguments) is not None


def is_secret_name(name: str, redacted: Collection[str]) -> bool:
    """Return whether text under this name counts as a secret."""
    if name in redacted and name.lower().endswith("token"):
        return True
    return _NAME.search(name) is not None


def _clean(value: Any, name: str, redacted: Collection[str]) -> Any:
    """Return an encoded value without its secrets. ``name`` is its argument or its key."""
    tag, content = split_tag(value)
    if tag in _CONTAINER_TAGS:
        return {tag: _clean(content, name, redacted)}
    if isinstance(value, dict):
        # The keys of ``api_keys={"stripe": …}`` only say which secret each text is.
        is_plural = tag is None and name.lower().endswith("s") and is_secret_name(name, redacted)
        return {
            key: _clean(part, name if is_plural and isinstance(part, str) else key, redacted)
            for key, part in value.items()
        }
    if isinstance(value, list):
        # A dict in a list is a record, such as an API key's id and label.
        return [_clean(part, "" if _is_record(part) else name, redacted) for part in value]
    if not isinstance(value, str) or value == "":
        return value
    # A shell's PWD is its working directory.
    is_directory = name.lower().endswith("pwd") and value.startswith("/")
    is_credential = name.lower().endswith(_AUTHORIZATION) and _CREDENTIAL.fullmatch(value)
    if (
        (is_secret_name(name, redacted) and not is_directory)
        or is_credential
        or _SECRET_VALUE.match(value)
    ):
        return REMOVED
    return _URL_WITH_PASSWORD.sub(rf"\1{REMOVED}@", value)


def _is_record(value: Any) -> bool:
    return isinstance(value, dict) and split_tag(value)[0] not in ARRAY_TAGS


def _clean_positional(args: Any, parameters: Sequence[str], redacted: Collection[str]) -> Any:
    """Return a task's encoded ``args`` without the secrets that its parameters name."""
    tag, content = split_tag(args)
    if tag in ARRAY_TAGS:
        return {tag: _clean_positional(content, parameters, redacted)}
    if not isinstance(args, list):
        return args
    named = [_clean(value, name, redacted) for value, name in zip(args, parameters, strict=False)]
    return named + args[len(named) :]
