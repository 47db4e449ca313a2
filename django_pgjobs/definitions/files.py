"""Large arguments, stored as files in a Django storage (the claim check pattern).

The payload holds a reference such as ``{"$file": ["pgjobs/2026-12-01/9f3c….json", 812345,
"5e88…"]}``: the file's name, size and SHA-256. The file contains exactly what the payload would
have contained, so an encrypted argument stays encrypted.

A file is written before its job and never modified. No row or database owns it: copying a payload
copies the reference, and maintenance or ``pgjobs_sweep`` deletes the files that no job needs. Its
name starts with the ids of the installation that wrote it, because several may share a storage.

An *installation* is one site's database, as opposed to a copy such as staging, whose files the
sweep must leave alone. It has two kinds of ids, which are both hashes:

- A *route* id for each address at which the database is configured, such as a pooler's.
- A *server* id, which is the same at any address, but changes when the server restarts.

A file's name is a route id, then the server id, then random digits.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import UTC, date, datetime, timedelta
from hashlib import sha256
from posixpath import dirname
from secrets import token_hex
from typing import Any, Final, NamedTuple

import psycopg
from django.core.exceptions import ImproperlyConfigured
from django.core.files.base import ContentFile
from django.core.files.storage import Storage, storages

from ..arguments.payloads import encode
from ..conf import get_settings, get_shards
from ..exceptions import PayloadTooLarge, StorageUnavailable, UndecodablePayload
from ..store.copies import installation as installations
from .definition import JobDefinition

FILE: Final = "$file"

#: Occurs in every payload that refers to a file, and rarely in any other.
FILE_MARK: Final = f'"{FILE}"'

_FOLDER: Final = "pgjobs"

#: Only files with such names are read or deleted, so a forged payload cannot reach other files.
_FILE_NAME: Final = re.compile(rf"{_FOLDER}/(?P<day>\d{{4}}-\d\d-\d\d)/[0-9a-f]{{32}}\.json")

#: Upper bound on the size of a reference in a payload.
_REFERENCE_BYTES: Final = 150


class PayloadFile(NamedTuple):
    """A reference to the file of an argument."""

    name: str
    size: int
    digest: str


def offload(payload: str, definition: JobDefinition) -> str:
    """Move the largest arguments to files until the payload fits in a row.

    Raises:
        PayloadTooLarge: the part that must stay in the row is too large. No file was written.
        StorageUnavailable: a file could not be written.
    """
    size = len(payload.encode())
    limit = get_settings().max_payload_bytes
    if size <= limit:
        return payload
    arguments = json.loads(payload)
    movable = arguments.keys() - _arguments_needed_at_claim(definition)
    savings = {name: len(encode(arguments[name]).encode()) - _REFERENCE_BYTES for name in movable}
    chosen = []
    for name in sorted(movable, key=lambda name: (-savings[name], name)):
        if size > limit and savings[name] > 0:
            chosen.append(name)
            size -= savings[name]
    if size > limit:
        raise PayloadTooLarge(
            f"The arguments of {definition.name} that cannot be moved to the storage take {size} "
            f"bytes, more than the {limit} that PGJOBS['MAX_PAYLOAD_BYTES'] allows. Shorten the "
            "arguments used by its limits and breaker, or combine many small arguments into one.",
            size=size,
            limit=limit,
        )
    return encode(write_files(arguments, chosen))


def write_files(arguments: Mapping[str, Any], names: Iterable[str]) -> dict[str, Any]:
    """Write the named arguments to new files, and replace them with references."""
    references = {name: {FILE: list(_write(arguments[name]))} for name in names}
    return {**arguments, **references}


def read_files(arguments: Any) -> Any:
    """Replace the file references in encoded arguments with the files' contents.

    Raises:
        StorageUnavailable: a file cannot be read right now.
        UndecodablePayload: a file was deleted or changed.
    """
    remaining, lost = read_remaining_files(arguments)
    if lost:
        raise UndecodablePayload(f"{lost[0]} Restore it, and redrive the job.")
    return remaining


def read_remaining_files(arguments: Any) -> tuple[Any, list[str]]:
    """Like ``read_files``, but omit the arguments whose files are lost, and describe those."""
    files = referenced_files(arguments)
    remaining = dict(arguments) if files else arguments
    lost = []
    for name, file in files.items():
        content = _read(file)
        if content is not None and sha256(content).hexdigest() == file.digest:
            remaining[name] = json.loads(content)
        else:
            del remaining[name]
            fate = "deleted" if content is None else "changed"
            lost.append(f"The file {file.name} of the argument {name!r} was {fate}.")
    return remaining, lost


def referenced_files(arguments: Any) -> dict[str, PayloadFile]:
    """Return the files that encoded arguments refer to, by argument name."""
    if not isinstance(arguments, Mapping):
        return {}
    files = {}
    for argument, value in arguments.items():
        # A dict with more keys is the caller's own data: see payloads.py.
        if not isinstance(value, dict) or len(value) != 1:
            continue
        match value.get(FILE):
            case [str(name), int(size), str(digest)] if _FILE_NAME.fullmatch(name):
                files[argument] = PayloadFile(name, size, digest)
    return files


def list_files(*, before: date = date.max, since: date = date.min) -> set[str]:
    """Return the names of the files that were written between two UTC dates."""
    with _using_storage("list its files") as storage:
        folders = [
            f"{_FOLDER}/{day}" for day in _list_days(storage) if str(since) <= day < str(before)
        ]
        names = [name for folder in folders for name in _list_folder(storage, folder)]
    return set(filter(_FILE_NAME.fullmatch, names))


def select_own_files(names: Iterable[str]) -> set[str]:
    """Return the files that this installation is known to have written."""
    routes = {route for installation in _installations() for route in installation.routes}
    return {name for name in names if _route_id(name) in routes}


def select_files_of_others(names: set[str]) -> set[str]:
    """Return the files that exist, and that another installation may have written.

    A name starts with the id of the route to the database, and then that of the server. An unknown
    route, such as a pooler, counts as ours if one of these files, or a recent one, has both that
    route and the server that is running now.
    """
    if not names:
        return set()
    candidates = names - select_own_files(names)
    if not candidates:
        return set()
    server_ids = tuple(installation.server for installation in _installations(fresh=True))
    # If the storage fails, the files that haven't been ruled out count as those of others.
    with suppress(StorageUnavailable), _using_storage("find its files") as storage:
        own_routes = _find_routes_to_servers(server_ids, candidates)
        candidates = {name for name in candidates if _route_id(name) not in own_routes}
        return set(filter(storage.exists, candidates))
    return candidates


def _find_routes_to_servers(server_ids: tuple[str, ...], names: set[str]) -> set[str]:
    """Return the routes by which these files, or recent ones, have reached one of the servers."""
    yesterday = datetime.now(UTC).date() - timedelta(days=1)
    routes = set()
    for name in names | list_files(since=yesterday):
        after_route_id = _base_name(name)[installations.ROUTE_DIGITS :]
        if after_route_id.startswith(server_ids):
            routes.add(_route_id(name))
    return routes


def delete_files(names: Iterable[str]) -> None:
    """Delete files, ignoring those that do not exist."""
    for name in filter(_FILE_NAME.fullmatch, names):
        with _using_storage(f"delete {name}") as storage:
            storage.delete(name)


def _arguments_needed_at_claim(definition: JobDefinition | None) -> set[str]:
    """Return the arguments that a worker needs to admit this job or its on_failure job."""
    if definition is None:
        return set()
    names = [name for limit in definition.limits for name in limit.arguments]
    if definition.breaker:
        names += definition.breaker.by
    return {*definition.stored_names(names), *_arguments_needed_at_claim(definition.on_failure)}


def _write(value: Any) -> PayloadFile:
    content = encode(value).encode()
    name = f"{_FOLDER}/{datetime.now(UTC).date()}/{_new_stem()}.json"
    with _using_storage(f"write {name}") as storage:
        saved = storage.save(name, ContentFile(content))
    if saved != name:
        raise StorageUnavailable(
            f"PGJOBS['PAYLOAD_STORAGE'] saved {name} as {saved}. Use a storage that does not "
            "rename files."
        )
    return PayloadFile(name, len(content), sha256(content).hexdigest())


def _new_stem() -> str:
    """Return a new file's name without its extension: route id, server id and random digits."""
    # A valid name has exactly 32 hexadecimal digits.
    installation = next(_installations(), None)
    ids = "" if installation is None else installation.routes[0] + installation.server
    return (ids + token_hex(16))[:32]


def _route_id(name: str) -> str:
    return _base_name(name)[: installations.ROUTE_DIGITS]


def _base_name(name: str) -> str:
    return name.rpartition("/")[2]


def _installations(*, fresh: bool = False) -> Iterator[installations.Installation]:
    """Yield the ids of each shard that can be reached. ``fresh`` bypasses their cache."""
    for alias in get_shards():
        # Skipping a shard is safe: a file that isn't recognized as ours is only kept for longer.
        with suppress(psycopg.Error, ImproperlyConfigured):
            yield installations.read_installation(alias, fresh=fresh)


def _read(file: PayloadFile) -> bytes | None:
    """Return a file's content, or None if it was deleted."""
    with _using_storage(f"read {file.name}") as storage:
        try:
            with storage.open(file.name) as stream:
                content: bytes = stream.read()
        except Exception as error:
            # If no folders exist at all, the volume may just not be mounted yet.
            is_deleted = _is_missing(storage, file.name, error) and bool(_list_days(storage))
            if not is_deleted:
                raise
            return None
    return content


def _is_missing(storage: Storage, name: str, error: Exception) -> bool:
    """Return whether a read failed because the file doesn't exist."""
    if isinstance(error, OSError):
        return isinstance(error, FileNotFoundError)
    # A backend may have its own exception for this, as Azure's does. The listing has to agree,
    # because exists() can also be false for a file that the backend was unable to check.
    return not storage.exists(name) and name not in _list_folder(storage, dirname(name))


def _list_days(storage: Storage) -> set[str]:
    try:
        folders, files = storage.listdir(_FOLDER)
    except FileNotFoundError:
        return set()
    # Azure lists no folders, but every file below them, by its path in the container.
    matches = filter(None, map(_FILE_NAME.search, files))
    return {*folders, *(match["day"] for match in matches)}


def _list_folder(storage: Storage, folder: str) -> list[str]:
    _, files = storage.listdir(folder)
    return [f"{folder}/{_base_name(file)}" for file in files]


@contextmanager
def _using_storage(purpose: str) -> Iterator[Storage]:
    """Yield the storage, and convert its backend-specific errors to StorageUnavailable."""
    alias = get_settings().payload_storage
    if alias is None:
        raise StorageUnavailable(f"This process needs PGJOBS['PAYLOAD_STORAGE'] to {purpose}.")
    try:
        yield storages[alias]
    except Exception as error:
        raise StorageUnavailable(
            f"The storage {alias!r} could not {purpose} ({type(error).__name__}: {error})."
        ) from error
