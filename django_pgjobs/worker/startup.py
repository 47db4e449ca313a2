"""Process startup: load the project in a child as its parent did.

A ``manage.py`` or ``wsgi.py`` may prepare things that a child doesn't inherit, such as import
hooks. So the child runs that entry point too, and takes over where it would start a command or the
embedded worker. Any other script may do work that must not be repeated, and never runs again.

To *take over*, the child patches Django's ``ManagementUtility.execute``, so that the entry point
calls the child's work instead of a command. With ``--preload``, none of this is needed: children
are forked from the *template*, a process that has already loaded the project.

A child also uses its parent's databases, which a test runner changes at run time. Their settings
travel through the child's standard input, because other processes can read its command line and
environment.
"""

from __future__ import annotations

import json
import os
import runpy
import sys
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from importlib import import_module
from io import TextIOWrapper
from pathlib import Path
from subprocess import Popen
from typing import Any, Final, NoReturn

import django
from django.core.exceptions import ImproperlyConfigured
from django.core.management import BaseCommand, ManagementUtility
from django.db import connections

from .frames import frames_of_thread, read_local
from .monkey_patches import is_patched
from .process_changes import register_undo

#: The environment variable that describes the entry point to a child. The child deletes it when it
#: takes over, so it also tells whether the entry point is still loading.
_CHILD_VARIABLE: Final = "DJANGO_PGJOBS_CHILD"

#: The module of django-configurations whose import hook a child has to install again.
_CONFIGURATIONS_IMPORTER: Final = "configurations.importer"

#: This process's entry point, if it isn't to be found on the stack.
_entry_point: Final[dict[str, Any]] = {}

_preloaded: Final = threading.Event()

#: The keys and the libpq options that decide which tables a connection reaches.
_LOCATION: Final = ("ENGINE", "NAME", "HOST", "PORT")
_LOCATION_OPTIONS: Final = ("dbname", "host", "hostaddr", "port", "service", "options")

_CREDENTIALS: Final = ("USER", "PASSWORD")


def note_preloaded() -> None:
    """Note that this is the template process, whose forks have loaded the project already."""
    _preloaded.set()
    # A forked worker needs the entry point to start its children if the template dies.
    _entry_point.update(_find_manage_py() or {})


def is_preloaded() -> bool:
    """Return whether this process was forked from the template."""
    return _preloaded.is_set()


def flush_each_line() -> None:
    """Make ``print()`` show up promptly when the output is a file or a pipe."""
    for stream in (sys.stdout, sys.__stdout__):
        if isinstance(stream, TextIOWrapper) and not stream.line_buffering:
            _set_line_buffering(stream, is_on=True)
            register_undo(_set_line_buffering, stream, is_on=False)


def _set_line_buffering(stream: TextIOWrapper, *, is_on: bool) -> None:
    with suppress(OSError, ValueError):
        stream.reconfigure(line_buffering=is_on)


def note_embedding(caller: dict[str, Any]) -> None:
    """Note the globals of the module that embeds a worker. In a child, take over from it."""
    if _CHILD_VARIABLE in os.environ and _entry_point:
        # This is a child, where _load_and_work() has replaced execute() with take_over().
        ManagementUtility().execute()
    # A wsgi.py or asgi.py defines ``application``, and is imported rather than run as a script.
    if "application" in caller and "__file__" in caller and caller["__name__"] != "__main__":
        _entry_point.update(_describe_entry_point(caller))


def child_environment() -> dict[str, str]:
    """Return the environment for a child that calls ``run_in_project``.

    Raises:
        ImproperlyConfigured: The child would not be able to find the settings.
    """
    entry_point = _find_manage_py() or _entry_point
    if not entry_point and "DJANGO_SETTINGS_MODULE" not in os.environ:
        raise ImproperlyConfigured(
            "The environment variable DJANGO_SETTINGS_MODULE is not set. A worker's child "
            "processes need it to load the settings."
        )
    if is_patched() and "DJANGO_SETTINGS_MODULE" in os.environ:
        # The entry point would patch the child too, after Django has created its thread locals.
        entry_point = {}
    has_importer = getattr(sys.modules.get(_CONFIGURATIONS_IMPORTER), "installed", False)
    return {**os.environ, _CHILD_VARIABLE: json.dumps([entry_point, has_importer])}


def run_in_project(work: Callable[[], object]) -> NoReturn:
    """In a child, load the project, call ``work`` inside the entry point, and exit."""
    if is_preloaded():
        _work_and_exit(work)
    _load_and_work(work)


def _load_and_work(work: Callable[[], object]) -> NoReturn:
    """Run the parent's entry point up to its command, then set up Django and call ``work``."""
    entry_point, has_importer = json.loads(os.environ[_CHILD_VARIABLE])
    _entry_point.update(entry_point)
    databases = _receive_databases()
    environment = dict(os.environ)
    path = list(sys.path)
    execute = ManagementUtility.execute
    execute_command = BaseCommand.execute

    def take_over(self: object = None) -> NoReturn:
        ManagementUtility.execute = execute  # type: ignore[method-assign]
        # The parent's values include the effects of --settings and --pythonpath.
        os.environ.update(environment)
        sys.path[:] = path
        del os.environ[_CHILD_VARIABLE]
        if has_importer:
            import_module(_CONFIGURATIONS_IMPORTER).install()
        # Switch to the parent's databases both before and after the setup, because an app may
        # query a database while it loads, or change the settings.
        use_databases(databases)
        django.setup()
        use_databases(databases)
        _work_and_exit(work)

    def execute_if_loaded(*args: Any, **options: Any) -> Any:
        # Until the takeover, skip the commands that the entry point calls, such as migrate. The
        # parent has already run them.
        return None if _CHILD_VARIABLE in os.environ else execute_command(*args, **options)

    if entry_point:
        ManagementUtility.execute = take_over  # type: ignore[method-assign]
        BaseCommand.execute = execute_if_loaded  # type: ignore[method-assign]
        try:
            _run_entry_point(**entry_point)
        except (Exception, SystemExit) as error:
            if _CHILD_VARIABLE not in os.environ:
                raise
            # The entry point may need something that only one process can have, such as a port.
            sys.stderr.write(f"Skipping the rest of {entry_point['file']} in a child: {error!r}\n")
    if _CHILD_VARIABLE in os.environ:
        take_over()
    # The entry point has caught the exception that ended take_over().
    sys.exit(1)


def _work_and_exit(work: Callable[[], object]) -> NoReturn:
    flush_each_line()
    work()
    sys.exit(0)


def _find_manage_py() -> dict[str, Any] | None:
    """Describe the program that is running the Django command named on its command line."""
    is_command = False
    for frame in frames_of_thread(threading.main_thread().ident):
        if frame.f_code.co_qualname == "ManagementUtility.execute":
            arguments = read_local(frame, "self").argv
            is_command = len(arguments) > 1 and arguments[1] in sys.orig_argv
        elif is_command and frame.f_globals.get("__name__") == "__main__":
            # Stop here: a debugger or profiler may be further out.
            return (
                _describe_entry_point(frame.f_globals) if "__file__" in frame.f_globals else None
            )
    return None


def _describe_entry_point(program: dict[str, Any]) -> dict[str, Any]:
    """Return the arguments for ``_run_entry_point``, given a program's globals."""
    module = getattr(program.get("__spec__"), "name", "")
    # Take the arguments from the original command line, starting at the program's name, because
    # the program may have removed options of its own from sys.argv.
    names = {sys.argv[0], module.removesuffix(".__main__")} - {""}
    command_lines = (
        sys.orig_argv[index:] for index, word in enumerate(sys.orig_argv) if word in names
    )
    argv = next(command_lines, sys.argv)
    return {
        "file": program["__file__"],
        "module": module,
        "name": program["__name__"],
        "argv": argv,
    }


def _run_entry_point(file: str, module: str, name: str, argv: list[str]) -> None:
    sys.argv[:] = argv
    if module == "":
        runpy.run_path(file, run_name=name)
    elif module == "__main__":
        # Python was given a directory or a zip file.
        runpy.run_path(str(Path(file).parent), run_name=name)
    else:
        runpy.run_module(module, run_name=name, alter_sys=True)


def send_databases(child: Popen[bytes]) -> None:
    """Describe this process's databases to a child whose standard input is a pipe."""
    databases = {alias: _describe_database(entry) for alias, entry in connections.settings.items()}
    if child.stdin is not None:
        # The child may have died already, which the code that started it will notice.
        with suppress(BrokenPipeError), child.stdin:
            child.stdin.write(json.dumps(databases).encode() + b"\n")


def _receive_databases() -> dict[str, Any]:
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
        child_entry = _describe_database(entry)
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


def _describe_database(entry: Mapping[str, Any]) -> dict[str, Any]:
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
