"""The registry of the jobs and schedules declared in this process.

*Discovery* imports the modules that may declare more jobs. Most lookups run it first, but the
``peek`` methods never do.

Python imports a file twice if it is named by two paths, such as ``apps.blog.jobs`` and
``blog.jobs``. The extra module, which ``peek_duplicate_modules`` reports, declares everything a
second time.
"""

from __future__ import annotations

import inspect
import sys
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from importlib import import_module
from os.path import realpath
from threading import get_ident
from types import ModuleType
from typing import Final, NamedTuple

from django.apps import apps
from django.conf import settings

from ..cron import day_fields
from ..exceptions import DuplicateJobName, InvalidHandler, InvalidSchedule, UnknownJob
from ..parsing.suggestions import nearest
from ..store.gates import admission
from ..store.gates import breakers as stored_breakers
from ..store.gates import hooks as stored_hooks
from .definition import JobDefinition
from .gates.breakers import Breaker, names_clash
from .schedules.declaration import Schedule

_RENAME: Final = "Rename one of them with @job(name=…)."

#: An error lists the registered names only if there are no more than this.
_LISTED_AT_MOST: Final = 10


class FailedImport(NamedTuple):
    """A module that discovery could not import, and whether it seems to declare jobs."""

    module: str
    may_declare: bool


class _Declarer(NamedTuple):
    """The module and the thread that have made a declaration."""

    module: str
    thread: int


class Registry:
    """All job definitions in a process, by their current and former names.

    Attributes:
        discoverer: imports the remaining modules that may declare jobs, and returns the failures,
            or None if it is too early. Runs before the first answer that could depend on them.
            Several threads may run it at once, so it must tolerate what the others register.
        worker_discoverer: finds the jobs that exist only after a worker's startup code has run.
        finders: each returns the definition of an unregistered name, or None. They may import.
        version: changes when a definition is added or removed, even while workers are running.
    """

    def __init__(self) -> None:
        self.version = 0
        self.finders: list[Callable[[str], JobDefinition | None]] = []
        self.discoverer: Callable[[Registry], list[FailedImport] | None] | None = None
        self.worker_discoverer: Callable[[Registry], None] | None = None
        self._definitions: dict[str, JobDefinition] = {}
        self._schedules: dict[tuple[str, int], Schedule] = {}
        # The module and thread that made each declaration, by job name or schedule key.
        self._declarers: dict[str | tuple[str, int], _Declarer] = {}
        # All modules that declared a schedule, by its key: its name and tenant.
        self._schedule_modules: dict[tuple[str, int], set[str]] = {}
        # The imports that failed during discovery, or None until it has run.
        self._failures: list[FailedImport] | None = None
        # The threads that are running discovery, so that an import can't start it again.
        self._discovering: set[int] = set()

    def discover(self) -> None:
        """Run the discoverer, unless it has run."""
        thread = get_ident()
        if self._failures is not None or self.discoverer is None or thread in self._discovering:
            return
        # No lock: it could deadlock with Python's import locks, which already make threads wait.
        self._discovering.add(thread)
        try:
            self._failures = self.discoverer(self)
        finally:
            self._discovering.remove(thread)

    def discover_as_worker(self) -> None:
        """Run both discoverers, unless they have run. Not for checks, reports or pages."""
        self.discover()
        if discoverer := self.worker_discoverer:
            discoverer(self)
            self.worker_discoverer = None

    @property
    def failed_imports(self) -> list[FailedImport]:
        """The modules whose jobs and schedules are unknown, because their import failed."""
        self.discover()
        return [failure for failure in self._failures or () if failure.module not in sys.modules]

    def import_module(self, name: str) -> ModuleType:
        """Import a module. If that fails, unregister what the failed modules have declared.

        Modules that were imported on the way keep their declarations: they won't run again.
        """
        try:
            return import_module(name)
        except BaseException:
            for key, (module, thread) in self._declarers.copy().items():
                # Forget only this thread's declarations. Another thread's module is briefly
                # missing from sys.modules at the end of a successful import.
                if thread == get_ident() and module not in sys.modules:
                    self._forget(key)
            raise

    def _forget(self, key: str | tuple[str, int]) -> None:
        self._declarers.pop(key, None)
        if isinstance(key, tuple):
            self._schedules.pop(key, None)
        elif self._definitions.pop(key, None) is not None:
            self.version += 1

    def add(self, definition: JobDefinition) -> None:
        """Register ``definition``.

        Registering the same function again is allowed, because autoreload or a doctest may import
        a module twice.

        Raises:
            DuplicateJobName: another function has the same current or former name.
            InvalidHandler: another job declares the same breaker or limit with different values.
        """
        self._check_breaker(definition)
        self._check_limits(definition)
        for name in definition.names:
            existing = self._definitions.get(name)
            if existing is not None and not _is_redeclaration(existing, definition):
                _reject_double_import(DuplicateJobName, existing.function.__module__)
                is_current = name == existing.name == definition.name
                raise DuplicateJobName(
                    f"Two functions are declared as job {name!r}: {_location(existing)} and "
                    f"{_location(definition)}. "
                    + (_RENAME if is_current else "Remove the name from former_names.")
                )
        self._definitions.update(dict.fromkeys(definition.names, definition))
        self._declarers.update(dict.fromkeys(definition.names, _current_declarer()))
        self.version += 1

    def add_schedule(self, schedule: Schedule) -> None:
        """Register ``schedule``.

        Raises:
            InvalidSchedule: its days are ambiguous, or a different one has the same key.
        """
        if schedule.options.cron:
            day_fields.refuse_ambiguous_days(schedule.options.cron)
        existing = self._schedules.get(schedule.key)
        if existing is not None and existing != schedule:
            _reject_double_import(InvalidSchedule, *self._schedule_modules.get(schedule.key, ()))
            raise InvalidSchedule(
                f"Two schedules are named {schedule.name!r}: one for {existing.job_name} and one "
                f"for {schedule.job_name}. Rename one of them with schedule(…, name=…)."
            )
        declarer = _current_declarer()
        self._declarers[schedule.key] = declarer
        earlier = self._schedule_modules.get(schedule.key, ()) if existing else ()
        self._schedule_modules[schedule.key] = {*earlier, declarer.module}
        self._schedules[schedule.key] = schedule

    @property
    def schedules(self) -> list[Schedule]:
        """Every schedule that is declared in code."""
        self.discover()
        return self.peek_schedules()

    def peek_schedules(self) -> list[Schedule]:
        """Like ``schedules``, but never import anything."""
        duplicate_modules = self.peek_duplicate_modules().keys()
        schedules = []
        for key, schedule in self._schedules.copy().items():
            modules = self._schedule_modules.get(key)
            # Leave out a schedule that only the second import of a file has declared.
            if modules is None or not modules.issubset(duplicate_modules):
                schedules.append(schedule)
        return schedules

    def peek_duplicate_modules(self) -> dict[str, str]:
        """Map the modules that were imported by a second path to their usual names."""
        modules = {module for module, _ in self._declarers.copy().values()}
        return _find_duplicate_modules(modules.union(*self._schedule_modules.copy().values()))

    def peek_definitions(self) -> list[JobDefinition]:
        """Like iterating, but never import anything."""
        return self._declared()

    def _check_breaker(self, definition: JobDefinition) -> None:
        """Raise InvalidHandler if another job's breaker conflicts with this job's."""
        breaker = definition.breaker
        if breaker is None:
            return
        for other in self._declared():
            other_breaker = other.breaker
            if other_breaker is None or other.name == definition.name:
                continue
            if other_breaker.name == breaker.name and other_breaker != breaker:
                raise InvalidHandler(
                    f"{definition.name!r} and {other.name!r} declare the breaker {breaker.name!r} "
                    "with different values. Create one Breaker and pass it to both."
                )
            if names_clash(other_breaker, breaker):
                raise InvalidHandler(
                    f"{definition.name!r} and {other.name!r} declare the breakers "
                    f"{breaker.name!r} and {other_breaker.name!r}. Names of the form NAME/KEY are "
                    "reserved for the keys of a breaker with by or per_tenant. Rename one of them."
                )

    def remove(self, definition: JobDefinition) -> None:
        """Unregister ``definition``."""
        for name in definition.names:
            self._forget(name)

    def _check_limits(self, definition: JobDefinition) -> None:
        """Raise InvalidHandler if another job declares one of these limits with other values."""
        if not definition.limits:
            return
        other_limits = {
            limit.name: (limit, other.name)
            for other in self._declared()
            for limit in other.limits
            if other.name != definition.name
        }
        for limit in definition.limits:
            other_limit, other_job = other_limits.get(limit.name, (limit, ""))
            # Equal limits need no stored values, which would import the store.
            if other_limit != limit and other_limit.declared != limit.declared:
                raise InvalidHandler(
                    f"{definition.name!r} and {other_job!r} declare the limit {limit.name!r} with "
                    "different values. Create one Limit and pass it to both."
                )

    def find(self, name: str) -> JobDefinition | None:
        """Return the definition whose current or former name is ``name``, or None."""
        definition = self._definitions.get(name)
        if definition is None:
            self.discover()
            return self._definitions.get(name)
        return definition

    def stored_names(self, name: str) -> tuple[str, ...]:
        """Return the names that a filter on ``name`` selects, starting with that one.

        A current name includes the former ones. A former name selects only itself, or purging the
        old jobs would delete the new ones.
        """
        definition = self.find(name)
        return definition.names if definition and definition.name == name else (name,)

    def peek(self, name: str) -> JobDefinition | None:
        """Like ``find``, but never import anything. For code that runs during an import."""
        return self._definitions.get(name)

    def load(self, name: str) -> JobDefinition | None:
        """Like ``find``, but fall back to the finders, which may import a module."""
        definition = self._definitions.get(name) or self.find(name)
        if definition is None:
            answers = (find(name) for find in self.finders)
            return next(filter(None, answers), None)
        return definition

    @property
    def names(self) -> list[str]:
        """The current and former names of all definitions."""
        self.discover()
        return list(self._definitions)

    def get(self, name: str) -> JobDefinition:
        """Return the definition called ``name``, or raise UnknownJob."""
        definition = self._definitions.get(name) or self.find(name)
        if definition is None:
            raise UnknownJob(self.explain_missing(name))
        return definition

    def breakers(self) -> list[stored_breakers.DeclaredBreaker]:
        """Return the breakers that jobs declare, each with its jobs."""
        jobs: defaultdict[Breaker, list[str]] = defaultdict(list)
        for definition in self:
            if definition.breaker is not None:
                jobs[definition.breaker] += definition.names
        return [
            stored_breakers.DeclaredBreaker(
                name=breaker.name,
                job_names=names,
                failure_ratio=breaker.failure_ratio,
                minimum=breaker.minimum,
                period=breaker.period,
                cooldown=breaker.cooldown,
                probes=breaker.probes,
            )
            for breaker, names in jobs.items()
        ]

    def limits(self) -> list[admission.DeclaredLimit]:
        """Return the limits that jobs declare, each once."""
        return list({limit.name: limit.declared for job in self for limit in job.limits}.values())

    def hooks(self, *, queue: str, max_attempts: int) -> list[stored_hooks.DeclaredHook]:
        """Return each job's ``on_failure`` hook, with the given defaults for unset options."""
        return [
            _declared_hook(name, job.on_failure, queue=queue, max_attempts=max_attempts)
            for job in self
            for name in job.names
        ]

    def explain_missing(self, name: str) -> str:
        """Return the error message for an unregistered job name: a summary line, then advice."""
        close = self.find_nearest(str(name))
        guess = f" Did you mean {close!r}?" if close else ""
        names = ", ".join(sorted(self._definitions)) or "none"
        known = f" Known: {names}." if len(self._definitions) <= _LISTED_AT_MOST else ""
        failed = "".join(
            f" {failure.module} could not be imported." for failure in self.failed_imports
        )
        return (
            f"No job named {name!r} is registered.{guess}{failed}\nCheck that its app is in "
            "INSTALLED_APPS for this process, and that it is declared in jobs.py, tasks.py or one "
            f"of PGJOBS['JOB_MODULES']. If it was renamed, add former_names.{known}"
        )

    def find_nearest(self, name: str) -> str | None:
        """Return the current or former name that was probably meant, if there is one."""
        # Compare without modules, which would make all the jobs of one module look alike.
        function = name.rpartition(".")[2]
        names = list(self._definitions)  # Another thread may be adding some.
        close = nearest(function, {registered.rpartition(".")[2] for registered in names})
        alike = [registered for registered in names if registered.rpartition(".")[2] == close]
        return nearest(name, alike) or next(iter(alike), None)

    def _declared(self) -> list[JobDefinition]:
        """Return each definition once, although it is also registered under its former names."""
        # Iterate over a copy, because another thread may import a module that declares jobs.
        return [
            definition
            for name, definition in self._definitions.copy().items()
            if name == definition.name
        ]

    def __iter__(self) -> Iterator[JobDefinition]:
        self.discover()
        return iter(self._declared())

    def __len__(self) -> int:
        self.discover()
        return len(self._declared())

    def __contains__(self, name: object) -> bool:
        return isinstance(name, str) and self.find(name) is not None


def _declared_hook(
    job_name: str, hook: JobDefinition | None, *, queue: str, max_attempts: int
) -> stored_hooks.DeclaredHook:
    if hook is None:
        return stored_hooks.DeclaredHook(job_name=job_name)
    return stored_hooks.DeclaredHook(
        job_name=job_name,
        hook_name=hook.name,
        # The arguments that the hook inherits, or None for all.
        arguments=hook.parameters,
        queue=hook.queue or queue,
        priority=hook.priority,
        max_attempts=hook.max_attempts or max_attempts,
        version=hook.payload_version,
    )


def _current_declarer() -> _Declarer:
    """Return the innermost module whose top-level code is running, and the current thread."""
    frame = inspect.currentframe()
    while frame is not None:
        name: str = frame.f_globals.get("__name__", "")
        if frame.f_code.co_name == "<module>" and name in sys.modules:
            return _Declarer(name, get_ident())
        frame = frame.f_back
    return _Declarer("__main__", get_ident())


def _reject_double_import(error: type[Exception], *modules: str) -> None:
    """Raise ``error`` if a name is taken because one of ``modules`` is being imported again."""
    if duplicate_modules := _find_duplicate_modules([*modules, _current_declarer().module]):
        duplicate, usual = next(iter(duplicate_modules.items()))
        raise error(
            f"One file is imported as {usual} and as {duplicate}. Import it only as {usual}."
        )


def _find_duplicate_modules(modules: Iterable[str]) -> dict[str, str]:
    """Find modules that were imported by two paths, such as ``blog.jobs`` and ``apps.blog.jobs``.

    Map each extra path to the preferred one, regardless of the order of the imports.
    """
    by_file = defaultdict(list)
    for name in set(modules):
        if file := getattr(sys.modules.get(name), "__file__", None):
            by_file[realpath(file)].append(name)
    duplicates = {}
    for names in by_file.values():
        if len(names) == 1:
            continue
        preferred, *others = sorted(names, key=_import_path_preference)
        for name in others:
            # One path must end with the other. If not, two apps share a file on purpose, through a
            # link.
            if name.endswith(f".{preferred}") or preferred.endswith(f".{name}"):
                duplicates[name] = preferred
    return duplicates


def _import_path_preference(name: str) -> tuple[bool, int]:
    """Prefer the path that the settings name, because every process imports that one."""
    listed = getattr(settings, "PGJOBS", {}).get("JOB_MODULES") or ()
    is_installed = any(name.startswith(f"{app.name}.") for app in apps.app_configs.values())
    return not (is_installed or name in listed), len(name)


def _is_redeclaration(existing: JobDefinition, definition: JobDefinition) -> bool:
    """Return whether both definitions come from one function, which may be imported twice."""
    if _location(existing) != _location(definition):
        return False
    # A second import creates a new code object. Two functions that share one were defined in a
    # loop or a factory, and have different closures.
    shares_code = existing.function.__code__ is definition.function.__code__
    return existing.function is definition.function or not shares_code


def _location(definition: JobDefinition) -> str:
    code = definition.function.__code__
    function = f"{definition.function.__module__}.{definition.function.__qualname__}"
    return f"{function} (line {code.co_firstlineno})"


#: The registry that ``@job`` adds to.
registry = Registry()
