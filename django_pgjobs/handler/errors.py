"""Error records: message, traceback and fingerprint of an exception, storable in PostgreSQL."""

from __future__ import annotations

import asyncio
import concurrent
import hashlib
import itertools
import os
import re
import traceback
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import asgiref

#: Maximum length of an error message, in characters.
MAX_MESSAGE: Final = 10_000

#: Maximum length of a traceback, in characters. The middle of a longer one is cut.
MAX_TRACEBACK: Final = 50_000

#: The start of the fingerprint of a *refused* attempt: one that a worker requeued because it
#: lacked the job's code, an encryption key, a file or a migration.
NEEDS_NEWER_CODE: Final = "3b4f131a26c2a433"

#: The start of the path of each of this package's files.
PACKAGE_FOLDER: Final = f"{Path(__file__).parents[1]}{os.sep}"

#: Paths of the frames between a worker and its handler. These vary by pool and by release.
WORKER_FRAME_PATHS: Final = tuple(
    os.path.join(path, "")
    for path in (
        PACKAGE_FOLDER,
        *asgiref.__path__,
        *asyncio.__path__,
        *concurrent.__path__,
    )
)

#: A fingerprint starts with a *stem* of this many digits. Up to two *variants* follow, which tell
#: class names and job names apart. See ``fingerprint_error``.
_STEM_DIGITS: Final = 16
_VARIANT_DIGITS: Final = 6

#: The attribute in which ``set_fingerprint_stem`` stores a chosen stem on an exception.
_STEM_ATTRIBUTE: Final = "_pgjobs_fingerprint_stem"

#: A fingerprint that ends in an HTTP status code.
_WITH_STATUS: Final = re.compile(r"[0-9a-f]{16}(?:[0-9a-f]{6}){0,2}([345][0-9]{2})")

_ERROR_STATUSES: Final = range(300, 600)

#: Where the errors of HTTP clients and of the SDKs built on them keep the status code.
_STATUS_READERS: Final[tuple[Callable[[Any], object], ...]] = (
    lambda error: error.status_code,
    lambda error: error.status,
    lambda error: error.http_status,
    lambda error: error.response.status_code,
    lambda error: error.response["ResponseMetadata"]["HTTPStatusCode"],
)

_LINE_NUMBER: Final = re.compile(r"\bline \d+")
_NUMBER_OR_ADDRESS: Final = re.compile(r"0x[0-9a-fA-F]+|\d+")


def class_path(error: BaseException) -> str:
    """Return the importable path of an exception's class."""
    kind = type(error)
    return storable(f"{kind.__module__}.{kind.__qualname__}", 255)


def error_chain(error: BaseException) -> Iterator[BaseException]:
    """Yield an error, the errors that led to it, and the members of their groups."""
    pending: list[BaseException | None] = [error]
    seen = set()
    while pending:
        if (current := pending.pop()) is not None and id(current) not in seen:
            seen.add(id(current))
            yield current
            pending += [current.__cause__, current.__context__]
            if isinstance(current, BaseExceptionGroup):
                pending += current.exceptions


def error_message_text(error: BaseException) -> str:
    """Return an exception's message, even if its ``str()`` raises."""
    try:
        # str() may return a subclass of str. Convert it to a plain one.
        text = str.__str__(str(error))
    except BaseException as failure:
        text = f"<str() of this {type(error).__name__} raised {type(failure).__name__}>"
    return storable(text, MAX_MESSAGE)


def format_traceback(error: BaseException) -> str:
    """Return an exception's traceback, shortened, without the values of local variables."""
    return storable(whole_traceback(error), MAX_TRACEBACK)


def whole_traceback(error: BaseException) -> str:
    """Return an exception's traceback, as a log handler would print it. Never raises."""
    try:
        return "".join(traceback.format_exception(error))
    except BaseException as failure:
        frames = "".join(traceback.format_tb(error.__traceback__))
        return f"{frames}{class_path(error)} (formatting it raised {type(failure).__name__})"


def fingerprint_error(error: BaseException, job_name: str = "") -> str:
    """Return a hex hash that groups similar errors.

    It covers the exception class and the sequence of functions in the traceback. It ignores line
    numbers, memory addresses and ids, so it survives unrelated edits to a file. It also ignores
    recursion depth and the pool that ran the handler.

    Its parts are, in this order:

    - the *stem*, 16 digits for the class and the functions;
    - 6 digits for the exact class, if its name has digits that the stem ignores, like ``Http404``;
    - 6 digits for ``job_name``, if that is given;
    - the status code, if it is an HTTP error.

    So a fingerprint contains the shorter ones that older releases stored, and that operators may
    have muted.
    """
    # Leave out the worker's own frames, unless there are no others.
    all_frames = traceback.extract_tb(error.__traceback__)
    project_frames = [
        frame for frame in all_frames if not frame.filename.startswith(WORKER_FRAME_PATHS)
    ]
    frames = project_frames or all_frames
    # Collapse consecutive frames of one function, so that recursion depth doesn't matter.
    locations = (f"{frame.filename.rpartition('/')[2]}:{frame.name}" for frame in frames)
    path = [location for location, _ in itertools.groupby(locations)]
    kind = class_path(error)
    text = "\n".join([kind, *path])
    text = _NUMBER_OR_ADDRESS.sub("N", _LINE_NUMBER.sub("line N", text))
    class_digits = _hash(kind)[:_VARIANT_DIGITS] if _NUMBER_OR_ADDRESS.search(kind) else ""
    job_digits = _hash(kind + job_name)[:_VARIANT_DIGITS] if job_name else ""
    stem: str = vars(error).get(_STEM_ATTRIBUTE) or _hash(text)[:_STEM_DIGITS]
    return stem + class_digits + job_digits + _find_http_status(error)


def set_fingerprint_stem(error: BaseException, stem: str) -> None:
    """Choose the first 16 digits of an error's fingerprint, if its class has several causes."""
    vars(error)[_STEM_ATTRIBUTE] = stem


def fingerprint_refusal(error_class: str, job_name: str) -> str:
    """Return the fingerprint of an attempt that a worker requeued because it couldn't run it."""
    return NEEDS_NEWER_CODE + _hash(error_class + job_name)[:_VARIANT_DIGITS]


def was_refused(fingerprint: str | None) -> bool:
    """Return whether a worker requeued an attempt because it couldn't run it."""
    return (fingerprint or "").startswith(NEEDS_NEWER_CODE)


def _find_http_status(error: BaseException) -> str:
    """Return the HTTP status code of an error, or of one that led to it; empty if none has one."""
    for cause, read in itertools.product(error_chain(error), _STATUS_READERS):
        # The attribute may be missing, or a property that raises anything.
        with suppress(Exception):
            if isinstance(status := read(cause), int) and status in _ERROR_STATUSES:
                return str(int(status))
    return ""


def http_status_in(fingerprint: str) -> str:
    """Return the HTTP status code that a fingerprint ends in; empty if it has none."""
    match = _WITH_STATUS.fullmatch(fingerprint)
    return match[1] if match else ""


def fingerprint_and_older_forms(fingerprint: str) -> list[str]:
    """Return a fingerprint, and then the broader ones that older releases gave its error."""
    status = http_status_in(fingerprint)
    stem = fingerprint[:_STEM_DIGITS]
    variants = fingerprint.removesuffix(status)[_STEM_DIGITS:]
    forms = []
    # Combine the stem with both variants, each one alone and none, with and without the status.
    for variant in (variants, variants[-_VARIANT_DIGITS:], variants[:_VARIANT_DIGITS], ""):
        forms += [stem + variant + status, stem + variant]
    return list(dict.fromkeys(forms))


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode("utf-8", "backslashreplace")).hexdigest()


def storable(text: str, limit: int) -> str:
    """Escape NUL and lone surrogates in ``text``, and shorten it to ``limit`` characters."""
    # Twice, because escaping may make it longer.
    return _shortened(escaped(_shortened(text, limit)), limit)


def escaped(text: str) -> str:
    """Escape NUL and lone surrogates, which PostgreSQL can't store."""
    return text.encode("utf-8", "backslashreplace").decode().replace("\x00", "\\x00")


def as_ascii(text: str) -> str:
    """Escape all but ASCII characters, for a database that is not UTF-8."""
    return text.encode("ascii", "backslashreplace").decode()


def _shortened(text: str, limit: int) -> str:
    if len(text) <= limit:
        return text
    half = limit // 2 - 20
    return f"{text[:half]}\n… {len(text) - 2 * half} characters …\n{text[-half:]}"
