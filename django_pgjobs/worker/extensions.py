"""Worker extensions: let another framework act when a worker or a child process starts or stops.

Discovery installs them, so a worker and each of its children find the same ones.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final, Protocol
from weakref import WeakKeyDictionary

from ..definitions.registry import Registry

if TYPE_CHECKING:
    from ..exceptions import ProcessDied
    from ..store.finish.finishing import AttemptOutcome
    from .attempts import Attempt
    from .options import WorkerOptions

#: Sets the soft and the hard time limit of a child's running job, in seconds from now. At the
#: first, the worker sends SIGUSR1 to the child. At the second, it kills the child.
LimitTime = Callable[[float | None, float | None], None]


class WorkerExtension(Protocol):
    """Takes part in the life of a worker and of its child processes."""

    #: How many database connections it keeps open in each child process.
    connections_per_child: int

    def adapt(self, options: WorkerOptions) -> WorkerOptions:
        """Return the options that the worker should use. Applying it twice changes nothing."""

    def worker_starting(self, options: WorkerOptions) -> None:
        """Called before the worker claims a job."""

    def worker_ready(self) -> None:
        """Called when the worker has begun to claim jobs."""

    def worker_stopping(self) -> None:
        """Called when a graceful shutdown begins."""

    def worker_stopped(self) -> None:
        """Called when the graceful shutdown has ended."""

    def child_starting(self, limit_time: LimitTime) -> None:
        """Called in a child's main thread, before its first job."""

    def child_stopping(self) -> None:
        """Called in a child's main thread after its last job, unless the child is killed."""

    def child_died(self, attempt: Attempt, death: ProcessDied) -> AttemptOutcome | None:
        """Called in the worker after a crash. Return an outcome to record instead, or None."""


#: The extension for the workers of each registry that has one.
installed: Final = WeakKeyDictionary[Registry, WorkerExtension]()


def find_extension(registry: Registry) -> WorkerExtension | None:
    """Discover a starting worker's jobs, and return its extension, or None."""
    registry.discover_as_worker()
    return installed.get(registry)
