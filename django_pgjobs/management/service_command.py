"""The base class of the commands that run until they are stopped."""

from __future__ import annotations

from typing import Any

from ..worker.process_changes import temporary_changes
from .options import Overridable
from .shard_command import ParsingCommand
from .stop_signals import Exit, restoring_stop_signals


class ServiceCommand(ParsingCommand):
    """A command that ends its own process, but leaves that of ``call_command()`` as it was."""

    single_action = Overridable

    def serve(self, options: dict[str, Any]) -> Exit | None:
        """Do the work. Return None if it can't have left anything that blocks an exit."""
        raise NotImplementedError

    def handle(self, *args: Any, **options: Any) -> None:
        if self.owns_process:
            if end := self.serve(options):
                end.exit_process()
            return
        with restoring_stop_signals(), temporary_changes():
            if end := self.serve(options):
                end.report_to_caller()
