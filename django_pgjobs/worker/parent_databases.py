"""Make a child process use its parent's databases, which a test runner changes at run time.

The settings travel through the child's standard input, because other processes can read its
command line and environment.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from contextlib import suppress
from subprocess import Popen
from typing import Any, Final

from django.db import connections

#: The keys and the libpq options that decide which tables a connection reaches.
_LOCATION: Final = ("ENGINE", "NAME", "HOST", "PORT")
_LOCATION_OPTIONS: Final = ("dbname", "host", "hostaddr", "port", "service", "options")

_CREDENTIALS: Final = ("USER", "PASSWORD")


def send_databases(child: Popen[bytes]) -> None:
    """Describe this process's databases to a child whose standard input is a pipe."""
    databases = {alias: _describe(entry) for alias, entry in connections.settings.items()}
    if child.stdin is not None:
        # The child may have died already, which the code that started it will notice.
        with suppress(BrokenPipeError), child.stdin:
            child.stdin.write(json.dumps(databases).encode() + b"\n")


def receive_databases() -> dict[str, Any]:
    """Return what the parent has sent, and leave standard input empty."""
    # One line, because a fork of the parent may keep the pipe open. A dead parent sends nothing.
    with open(0, "rb", closefd=False) as pipe:
        databases: dict[str, Any] = json.loads(pipe.readline() or "{}")
    empty_standard_input()
    return databases


def empty_standard_input() -> None:
    """Make standard input read as an empty file."""
    empty = os.open(os.devnull, os.O_RDWR)
    os.dup2(empty, 0)
    os.close(empty)


def use_databases(databases: Mapping[str, Any]) -> None:
    """Point each alias at the parent's database, if it points elsewhere.

    The other aliases keep the child's own credentials, which may be newer.
    """
    for alias, entry in connections.settings.items():
        parent_entry = databases.get(alias)
        child_entry = _describe(entry)
        if parent_entry is None or _read_location(parent_entry) == _read_location(child_entry):
            continue
        for connection in connections.all(initialized_only=True):
            if connection.alias == alias:
                connection.close()
                if hasattr(connection, "close_pool"):
                    connection.close_pool()
        options = entry.get("OPTIONS", {})
        non_json_options = {
            key: value for key, value in options.items() if key not in child_entry["OPTIONS"]
        }
        entry.update(parent_entry, OPTIONS=non_json_options | parent_entry["OPTIONS"])


def _describe(entry: Mapping[str, Any]) -> dict[str, Any]:
    values = {key: entry.get(key) for key in (*_LOCATION, *_CREDENTIALS)}
    return _keep_json_values(values) | {"OPTIONS": _keep_json_values(entry.get("OPTIONS", {}))}


def _keep_json_values(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values that JSON can carry."""
    return {
        key: os.fspath(value) if isinstance(value, os.PathLike) else value
        for key, value in values.items()
        if isinstance(value, str | int | os.PathLike)
    }


def _read_location(entry: Mapping[str, Any]) -> list[Any]:
    return [*map(entry.get, _LOCATION), *map(entry["OPTIONS"].get, _LOCATION_OPTIONS)]
