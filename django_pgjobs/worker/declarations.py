"""Keep the database informed of the limits, hooks and options that a worker's code declares.

Other processes, such as maintenance, need them but may not have the code. A *hook* is a job's
``on_failure`` job.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from time import monotonic
from typing import Final

from psycopg import errors

from ..definitions.declarations import list_declarations
from ..definitions.registry import Registry
from ..producer.keys.former_names import job_aliases_json
from ..store.enqueue import store_declarations
from ..store.execute import Executor
from ..store.gates.admission import declare_limits
from ..store.gates.hooks import DeclaredHook, declare_hooks
from ..store.operations.pauses import extend_job_pauses

#: Seconds between tries, while a row is locked.
_RETRY_EVERY: Final = 5.0


class Declarations:
    """Follows a registry, which may grow while the worker runs, and stores what is new."""

    def __init__(
        self, registry: Registry, list_hooks: Callable[[], Sequence[DeclaredHook]] = list
    ) -> None:
        self.registry = registry
        self._list_hooks = list_hooks
        self._read_registry()

    def _read_registry(self) -> None:
        """Index the registry for admission, and mark all of its declarations as unstored."""
        # Read the version first, so that anything added from now on is picked up next time.
        self._version = self.registry.version
        named_jobs = [(name, job) for job in self.registry for name in job.names]
        #: The definitions that have a concurrency limit or a rate limit, by job name.
        self.limited = {name: job for name, job in named_jobs if job.limits}
        self.debounced = {name for name, job in named_jobs if job.debounce}
        #: The definitions whose circuit breaker has a separate state for each key.
        self.with_keyed_breaker = {
            name: job for name, job in named_jobs if job.breaker and job.breaker.has_keys
        }
        self._unstored_limits = self.registry.limits()
        self._unstored_hooks = self._list_hooks()
        self._unstored_options = list_declarations(self.registry)
        self._store_at = 0.0

    def load(self, connection: Executor, job_names: Iterable[str]) -> None:
        """Import the modules of unknown jobs, and store what they declare.

        The handler's thread would import them too, but too late to apply a limit.
        """
        for name in job_names:
            self.registry.load(name)
        if self._version != self.registry.version:
            self._read_registry()
            self._store(connection)

    def store_if_due(self, connection: Executor) -> None:
        """Store what is still unstored, which is usually nothing."""
        has_unstored = self._unstored_limits or self._unstored_hooks or self._unstored_options
        if has_unstored and monotonic() >= self._store_at:
            self._store_at = monotonic() + _RETRY_EVERY
            self._store(connection)

    def note_missing_limit(self) -> None:
        """Handle a limit whose row is missing, by storing the limits again.

        Nothing changes while some limits are still waiting to be stored.
        """
        if not self._unstored_limits:
            self._unstored_limits = self.registry.limits()
            self._store_at = 0.0

    def _store(self, connection: Executor) -> None:
        """Write the unstored declarations, and keep those that are locked for the next try."""
        # If another session has locked a row, its stored values apply until it can be written.
        if self._unstored_limits:
            with suppress(errors.LockNotAvailable):
                locked = declare_limits(connection, self._unstored_limits)
                self._unstored_limits = [
                    limit for limit in self._unstored_limits if limit.name in locked
                ]
        if self._unstored_hooks:
            with suppress(errors.LockNotAvailable):
                declare_hooks(connection, self._unstored_hooks)
                self._unstored_hooks = []
        if self._unstored_options:
            with suppress(errors.LockNotAvailable):
                # Without REQUIRE_GRANTS, the role may lack this grant. Then migrate stores them.
                with suppress(errors.InsufficientPrivilege):
                    extend_job_pauses(connection, job_aliases_json())
                    store_declarations(connection, self._unstored_options)
                self._unstored_options = []
