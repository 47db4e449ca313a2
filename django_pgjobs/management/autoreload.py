"""Autoreload: restart a worker when its code changes, for development.

::

    a file changes ──> a trial run loads the project ──> the worker drains ──> exec
                              │ fails
                              └──> the old code keeps running until the next change

Like ``runserver``, it uses Django's ``StatReloader`` to poll the files of all imported modules.
It adds the job modules that are missing or have failed to import.
"""

from __future__ import annotations

import logging
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path
from threading import Event, Thread
from typing import Final

from django.apps import AppConfig, apps
from django.utils.autoreload import StatReloader, autoreload_started, file_changed

from ..worker.process_changes import register_undo
from .stop_signals import reset_stop_signals

logger = logging.getLogger("django_pgjobs.worker")

#: Set in the environment of a trial run, in which the command only checks that it could start.
_TRIAL: Final = "DJANGO_PGJOBS_TRIAL"

#: A project that takes longer to load counts as hung.
_TRIAL_TIMEOUT: Final = timedelta(minutes=1)

#: How many lines of a failed trial run to log. A traceback ends with the location and the error.
_LOGGED_LINES: Final = 4


def is_trial_run() -> bool:
    """Return whether this process is a trial run, which exits instead of running jobs."""
    return _TRIAL in os.environ


class FileWatcher(StatReloader):
    """Django's reloader, modified to collect the changed files instead of exiting."""

    def __init__(self) -> None:
        super().__init__()
        self._changed: list[str] = []

    def snapshot_files(self) -> Iterator[tuple[Path, float]]:
        """Also list the job modules that aren't imported. A missing file gets the time 0.

        Django ignores a file the first time it sees it, so creating one would go unnoticed.
        """
        yield from super().snapshot_files()
        for app in apps.get_app_configs():
            for path in _unimported_files(app):
                yield path, path.stat().st_mtime if path.exists() else 0

    def notify_file_changed(self, path: str | os.PathLike[str]) -> None:
        """Collect a file, unless a receiver has handled it, as Django does with templates."""
        answers = file_changed.send(sender=self, file_path=path)
        if not any(answer for _, answer in answers):
            self._changed.append(os.fspath(path))

    def take(self) -> list[str]:
        """Return the changed files and clear the list."""
        changed, self._changed = self._changed, []
        return changed

    def changes(self) -> Iterator[list[str]]:
        """Yield the changed files about once a second. The first list is empty."""
        autoreload_started.send(sender=self)
        while True:
            try:
                for _ in self.tick():
                    yield self.take()
            except Exception:
                # A signal receiver raised, or modules were being imported during the scan.
                logger.exception("Could not check the code for changes, will retry")


def _unimported_files(app: AppConfig) -> Iterator[Path]:
    for name in ("jobs", "tasks"):
        if f"{app.name}.{name}" not in sys.modules:
            folder = Path(app.path).resolve()
            paths = [folder / f"{name}.py", folder / name / "__init__.py"]
            if any(path.exists() for path in paths):
                # The module exists, so its import failed. The mistake may be in another file.
                yield from folder.rglob("*.py")
            else:
                yield from paths


class Reloader:
    """Drains a worker by calling ``stop`` when the code changes, then restarts the command."""

    def __init__(self, stop: Callable[[], None]) -> None:
        self._stop = stop
        self._changes = FileWatcher().changes()
        # Whether the worker was stopped for a reload, and so should restart.
        self._should_restart = False
        # The command may have relative paths, and a handler may change the working directory.
        self._folder = Path.cwd()

    def start(self) -> None:
        """Watch in a thread, until a file has changed and the project still loads."""
        stopping = Event()
        register_undo(stopping.set)
        Thread(target=self._watch, args=[stopping], name="pgjobs-reloader", daemon=True).start()

    def restart(self, *, is_stopped: Callable[[], bool]) -> None:
        """Replace this process with the same command, if the worker was stopped for a reload.

        The process id, environment and terminal are kept; threads end abruptly. Returns without
        restarting as soon as ``is_stopped`` is true.
        """
        if not self._should_restart:
            return
        # Another file may have changed while the worker drained.
        while not is_stopped() and not self._new_code_loads():
            # Wait for the next change. The iterator yields an empty list every second until then.
            while not is_stopped() and not next(self._changes):
                pass
        reset_stop_signals()
        if is_stopped():
            return
        sys.stdout.flush()
        sys.stderr.flush()
        os.chdir(self._folder)
        os.execv(sys.executable, _command())

    def _watch(self, stopping: Event) -> None:
        next(self._changes)
        logger.info("watching the code for changes")
        for changed in self._changes:
            if stopping.is_set():
                return
            if changed:
                logger.info("code changed: files=%s first=%s", len(changed), changed[0])
                if self._new_code_loads():
                    self._should_restart = True
                    self._stop()
                    return

    def _new_code_loads(self) -> bool:
        """Return whether this command could start with the current code; if not, log why."""
        try:
            trial = subprocess.run(
                _command(),
                cwd=self._folder,
                env={**os.environ, _TRIAL: "1"},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                # Keep Ctrl-C from reaching the trial run.
                process_group=0,
                timeout=_TRIAL_TIMEOUT.total_seconds(),
                check=False,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            logger.error("Could not test the new code, waiting for the next change: %s", error)
            return False
        if trial.returncode:
            logger.error(
                "The new code does not load, waiting for the next change:\n%s",
                _last_lines(trial.stdout),
            )
        return not trial.returncode


def _command() -> list[str]:
    """Return this process's command line, including the interpreter options."""
    return [sys.executable, *sys.orig_argv[1:]]


def _last_lines(output: bytes) -> str:
    lines = output.decode(errors="replace").splitlines()
    return "\n".join([line for line in lines if line.strip()][-_LOGGED_LINES:])
