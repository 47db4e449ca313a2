"""Claim check: large arguments are files in a Django storage, and the payload refers to them.

Such an argument is stored as ``{"$file": ["pgjobs/2026-12-01/9f3c….json", 812345, "5e88…"]}``: the
file's name, its bytes and its SHA-256. The file has what the payload would have had, so what is
encrypted there is encrypted here.

A file is written before its job and never changed. It belongs to no row and no database: whatever
copies a payload copies the reference, and administration/sweeping.py deletes what no job needs.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, date, datetime
from hashlib import sha256
from typing import Any, Final, NamedTuple
from uuid import uuid4

from django.core.files.base import ContentFile
from django.core.files.storage import Storage, storages

from ...conf import get_settings
from ...exceptions import PayloadTooLarge, StorageUnavailable, UndecodablePayload
from ..definition import JobDefinition
from .payloads import encode

_FILE: Final = "$file"

#: In the text of every payload that refers to a file, and hardly in another.
FILE_MARK: Final = f'"{_FILE}"'

_FOLDER: Final = "pgjobs"

#: No other file of the storage is read or deleted, whatever somebody writes into a payload.
_NAME: Final = re.compile(rf"{_FOLDER}/\d{{4}}-\d\d-\d\d/[0-9a-f]{{32}}\.json")

#: No reference takes more bytes in a payload.
_REFERENCE_BYTES: Final = 150


class PayloadFile(NamedTuple):
    """A reference to the file of an argument."""

    name: str
    size: int
    digest: str


def offload(payload: str, definition: JobDefinition) -> str:
    """Return a payload that fits into a row: its largest arguments are written to files.

    Raises:
        PayloadTooLarge: what has to stay in the row is too large. No file was written.
        StorageUnavailable: a file could not be written.
    """
    size, limit = len(payload.encode()), get_settings().max_payload_bytes
    if size <= limit:
        return payload
    arguments = json.loads(payload)
    movable = arguments.keys() - _read_at_claim(definition)
    savings = {name: len(encode(arguments[name]).encode()) - _REFERENCE_BYTES for name in movable}
    chosen = []
    for name in sorted(movable, key=lambda name: (-savings[name], name)):
        if size > limit and savings[name] > 0:
            chosen.append(name)
            size -= savings[name]
    if size > limit:
        raise PayloadTooLarge(
            f"The arguments of {definition.name} that cannot go to the storage take {size} bytes, "
            f"more than the {limit} that PGJOBS['MAX_PAYLOAD_BYTES'] allows. Shorten those that "
            "its limits and its circuit breaker look at, and pass many small ones as one.",
            size=size,
            limit=limit,
        )
    return encode(write_files(arguments, chosen))


def write_files(arguments: Mapping[str, Any], names: Iterable[str]) -> dict[str, Any]:
    """Return encoded arguments, with references to new files in the places of some.

    Raises:
        StorageUnavailable: a file could not be written.
    """
    return {**arguments, **{name: {_FILE: list(_write(arguments[name]))} for name in names}}


def read_files(arguments: Any) -> Any:
    """Return encoded arguments, with the contents of files in the places of their references.

    Raises:
        StorageUnavailable: a file cannot be read now.
        UndecodablePayload: one is gone, or was changed.
    """
    contents = {name: _read(file, name) for name, file in files_of(arguments).items()}
    return {**arguments, **contents} if contents else arguments


def files_of(arguments: Any) -> dict[str, PayloadFile]:
    """Return the files that encoded arguments refer to, by the name of the argument."""
    files = {}
    for argument, value in arguments.items() if isinstance(arguments, Mapping) else ():
        # With a second key it is a dict of the caller's: see payloads.py.
        match value.get(_FILE) if isinstance(value, dict) and len(value) == 1 else None:
            case [str(name), int(size), str(digest)] if _NAME.fullmatch(name):
                files[argument] = PayloadFile(name, size, digest)
    return files


def list_files(*, before: date) -> set[str]:
    """Return the names of the files that were written before a day of UTC.

    Raises:
        StorageUnavailable: they cannot be listed.
    """
    with _storage("list its files") as storage:
        folders = [f"{_FOLDER}/{day}" for day in _days(storage) if day < before.isoformat()]
        names = [f"{folder}/{file}" for folder in folders for file in storage.listdir(folder)[1]]
    return set(filter(_NAME.fullmatch, names))


def delete_files(names: Iterable[str]) -> None:
    """Delete files, if they are there.

    Raises:
        StorageUnavailable: one could not be deleted.
    """
    for name in names:
        with _storage(f"delete {name}") as storage:
            storage.delete(name)


def _read_at_claim(definition: JobDefinition | None) -> set[str]:
    """Return the arguments by which a worker admits a job, or the job of its failure."""
    if definition is None:
        return set()
    return {
        *(name for limit in definition.limits for name in limit.arguments),
        *(definition.breaker.by if definition.breaker else ()),
        *_read_at_claim(definition.on_failure),
    }


def _write(value: Any) -> PayloadFile:
    content = encode(value).encode()
    name = f"{_FOLDER}/{datetime.now(UTC).date()}/{uuid4().hex}.json"
    with _storage(f"write {name}") as storage:
        saved = storage.save(name, ContentFile(content))
    if saved != name:
        raise StorageUnavailable(
            f"PGJOBS['PAYLOAD_STORAGE'] has saved {name} as {saved}. Use one that keeps names."
        )
    return PayloadFile(name, len(content), sha256(content).hexdigest())


def _read(file: PayloadFile, argument: str) -> Any:
    with _storage(f"read {file.name}") as storage:
        try:
            with storage.open(file.name) as stream:
                content = stream.read()
        except FileNotFoundError:
            # A volume that is not mounted has no file either, but it will have.
            if not _days(storage):
                raise
            content = None
    if content is None or sha256(content).hexdigest() != file.digest:
        raise UndecodablePayload(
            f"The file {file.name} of the argument {argument!r} was "
            f"{'deleted' if content is None else 'changed'}. Restore it, and redrive the job."
        )
    return json.loads(content)


def _days(storage: Storage) -> list[str]:
    try:
        return storage.listdir(_FOLDER)[0]
    except FileNotFoundError:
        return []


@contextmanager
def _storage(purpose: str) -> Iterator[Storage]:
    """Yield the storage. Each kind has errors of its own, which become StorageUnavailable."""
    alias = get_settings().payload_storage
    if alias is None:
        raise StorageUnavailable(f"This process needs PGJOBS['PAYLOAD_STORAGE'] to {purpose}.")
    try:
        yield storages[alias]
    except Exception as error:
        raise StorageUnavailable(
            f"The storage {alias!r} could not {purpose} ({type(error).__name__}: {error})."
        ) from error
