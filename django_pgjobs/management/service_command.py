"""The base class of the commands that run until they are stopped."""

from __future__ import annotations

from typing import Any

from ..worker.process_changes import temporary_changes
from .options import Overridable
from .shard_command import ParsingCommand
from .stop_signals import Exit, restoring_stop_signals


class ServiceCommand(ParsingCommand):
    """A command that exits the process when it ends, unless ``call_command()`` has called it.

    In that case, it restores the caller's signal handlers and other process-wide state.
    """

    single_action = Overridable

    def serve(self, options: dict[str, Any]) -> Exit | None:
        """Do the work. Return how to exit, or None if nothing is left that could block an exit."""
        raise NotImplementedError

    def handle(self, *args: Any, **options: Any) -> None:
        if self.owns_process:
            if exit_status := self.serve(options):
                exit_status.exit_process()
            return
        with restoring_stop_signals(), temporary_changes():
            if exit_status := self.serve(options):
                exit_status.report_to_caller()
