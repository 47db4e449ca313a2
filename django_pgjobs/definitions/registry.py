"""The registry of the jobs and schedules declared in this process."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator

from ..exceptions import DuplicateJobName, InvalidHandler, InvalidSchedule, UnknownJob
from ..store.breakers import DeclaredBreaker
from ..store.gates.admission import DeclaredLimit
from ..store.gates.hooks import DeclaredHook
from ..suggestions import nearest
from .definition import JobDefinition
from .gates.breakers import Breaker, names_clash
from .schedules.declaration import Schedule


class Registry:
    """All job definitions in a process, by name.

    Attributes:
        finder: returns the definition for an unregistered name, or None. It may import modules.
        version: changes when a definition is added or removed, even while workers are running.
    """

    def __init__(self) -> None:
        self.version = 0
        self.finder: Callable[[str], JobDefinition | None] | None = None
        self._definitions: dict[str, JobDefinition] = {}
        self._schedules: dict[tuple[str, int], Schedule] = {}

    def add(self, definition: JobDefinition) -> None:
        """Register ``definition``.

        Registering the same function again is allowed, because autoreload or a doctest may import
        a module twice.

        Raises:
            DuplicateJobName: another function has the same name.
            InvalidHandler: another job declares the same breaker or limit with different values.
        """
        self._check_breaker(definition)
        self._check_limits(definition)
        known = self._definitions.get(definition.name)
        if known is not None and not _is_same_again(known, definition):
            raise DuplicateJobName(
                f"Two functions are declared as job {definition.name!r}: {_location(known)} and "
                f"{_location(definition)}. Rename one of them with @job(name=…)."
            )
        self._definitions[definition.name] = definition
        self.version += 1

    def add_schedule(self, schedule: Schedule) -> None:
        """Register ``schedule``. Raise InvalidSchedule if a different one has the same key."""
        known = self._schedules.get(schedule.key)
        if known is not None and known != schedule:
            raise InvalidSchedule(
                f"Two schedules are named {schedule.name!r}: one for {known.job_name} and one for "
                f"{schedule.job_name}. Rename one of them with schedule(…, name=…)."
            )
        self._schedules[schedule.key] = schedule

    @property
    def schedules(self) -> list[Schedule]:
        """Every schedule that is declared in code."""
        return list(self._schedules.values())

    def _check_breaker(self, definition: JobDefinition) -> None:
        breaker = definition.breaker
        if breaker is None:
            return
        for other in self:
            known = other.breaker if other.name != definition.name else None
            if known is not None and known.name == breaker.name and known != breaker:
                raise InvalidHandler(
                    f"{definition.name!r} and {other.name!r} declare the breaker {breaker.name!r} "
                    "with different values. Create one Breaker and pass it to both."
                )
            if known is not None and names_clash(known, breaker):
                raise InvalidHandler(
                    f"{definition.name!r} and {other.name!r} declare the breakers "
                    f"{breaker.name!r} and {known.name!r}. Names of the form NAME/KEY are "
                    "reserved for the keys of a breaker with by or per_tenant. Rename one of them."
                )

    def remove(self, definition: JobDefinition) -> None:
        """Unregister ``definition``."""
        del self._definitions[definition.name]
        self.version += 1

    def _check_limits(self, definition: JobDefinition) -> None:
        if not definition.limits:
            return
        known = {
            limit.name: (limit.declared, other.name)
            for other in self
            for limit in other.limits
            if other.name != definition.name
        }
        for limit in definition.limits:
            declared, other = known.get(limit.name, (limit.declared, ""))
            if declared != limit.declared:
                raise InvalidHandler(
                    f"{definition.name!r} and {other!r} declare the limit {limit.name!r} with "
                    "different values. Create one Limit and pass it to both."
                )

    def find(self, name: str) -> JobDefinition | None:
        """Return the definition called ``name``, or None."""
        return self._definitions.get(name)

    def load(self, name: str) -> JobDefinition | None:
        """Like ``find``, but fall back to the finder, which may import a module."""
        definition = self._definitions.get(name)
        if definition is None and self.finder is not None:
            return self.finder(name)
        return definition

    @property
    def names(self) -> list[str]:
        """Names of all definitions."""
        return list(self._definitions)

    def get(self, name: str) -> JobDefinition:
        """Return the definition called ``name``, or raise UnknownJob."""
        definition = self._definitions.get(name)
        if definition is None:
            raise UnknownJob(self.explain_missing(name))
        return definition

    def breakers(self) -> list[DeclaredBreaker]:
        """Return the breakers that jobs declare, each with its jobs."""
        jobs: defaultdict[Breaker, list[str]] = defaultdict(list)
        for definition in self:
            if definition.breaker is not None:
                jobs[definition.breaker].append(definition.name)
        return [
            DeclaredBreaker(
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

    def limits(self) -> list[DeclaredLimit]:
        """Return the limits that jobs declare, each once."""
        return list({one.name: one.declared for job in self for one in job.limits}.values())

    def hooks(self, *, queue: str, max_attempts: int) -> list[DeclaredHook]:
        """Return each job's ``on_failure`` hook, with the given defaults for unset options."""
        return [
            DeclaredHook(job_name=job.name)
            if job.on_failure is None
            else DeclaredHook(
                job_name=job.name,
                hook_name=job.on_failure.name,
                arguments=job.on_failure.parameters,
                queue=job.on_failure.queue or queue,
                priority=job.on_failure.priority,
                max_attempts=job.on_failure.max_attempts or max_attempts,
                version=job.on_failure.payload_version,
            )
            for job in self
        ]

    def explain_missing(self, name: str) -> str:
        """Return the error message for an unregistered job name."""
        close = nearest(str(name), self._definitions)
        guess = f" Did you mean {close!r}?" if close else ""
        known = ", ".join(sorted(self._definitions)) or "none"
        return (
            f"No job named {name!r} is registered.{guess} Check that its app is in INSTALLED_APPS "
            "for this process, and that it is declared in jobs.py (django.tasks tasks can be in "
            f"any module). Known: {known}."
        )

    def __iter__(self) -> Iterator[JobDefinition]:
        # Iterate over a copy, because another thread may import a module that declares jobs.
        return iter(list(self._definitions.values()))

    def __len__(self) -> int:
        return len(self._definitions)

    def __contains__(self, name: object) -> bool:
        return name in self._definitions


def _is_same_again(known: JobDefinition, definition: JobDefinition) -> bool:
    if _location(known) != _location(definition):
        return False
    # A second import creates a new code object. Two functions that share one were defined in a
    # loop or a factory, and have different closures.
    is_repeated = known.function.__code__ is definition.function.__code__
    return known.function is definition.function or not is_repeated


def _location(definition: JobDefinition) -> str:
    code = definition.function.__code__
    function = f"{definition.function.__module__}.{definition.function.__qualname__}"
    return f"{function} (line {code.co_firstlineno})"


#: The registry that ``@job`` adds to.
registry = Registry()
