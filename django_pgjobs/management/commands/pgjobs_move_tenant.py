"""``manage.py pgjobs_move_tenant``: move the jobs of a tenant from one shard to another."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Iterator
from datetime import timedelta
from typing import Any, Final

from django.core.management.base import CommandError
from django.db import Error
from psycopg.errors import InsufficientPrivilege

from ...exceptions import OperationError
from ...monitoring.database.schema import first_line, require_usable_schema
from ...operations.actions.tenant_moves import PATIENCE, Moved, TenantMove
from ..arguments import add_reason_option, in_seconds, tenant
from ..interaction import shell_user, showing_progress
from ..shard_command import PrintingCommand

_IF_INTERRUPTED: Final = (
    "No jobs were lost, but the tenant may still be on hold. Run the same command again."
)
_IF_DENIED: Final = (
    "No jobs were lost, but the tenant may still be on hold. Run the command as the owner of the "
    "job tables on both shards, or with the role that pgjobs_roles --maintenance sets up."
)


class Command(PrintingCommand):
    help = "Move a tenant's jobs and schedules to the shard that its new jobs are routed to."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("tenant", type=tenant, help="The tenant's id, UUID or name.")
        parser.add_argument("--from", required=True, metavar="ALIAS", help="The old shard.")
        parser.add_argument("--to", required=True, metavar="ALIAS", help="The new shard.")
        exclusive = parser.add_mutually_exclusive_group()
        exclusive.add_argument(
            "--hold", action="store_true", help="Don't move; only hold its jobs on both shards."
        )
        exclusive.add_argument(
            "--release", action="store_true", help="Don't move; only end the hold."
        )
        parser.add_argument(
            "--timeout",
            type=in_seconds,
            default=PATIENCE.total_seconds(),
            metavar="DURATION",
            help="How long to wait for running jobs and locks. Defaults to %(default)d seconds.",
        )
        add_reason_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        try:
            self._move(options)
        except OperationError as error:
            raise CommandError(str(error)) from None
        except Error as error:
            is_denied = isinstance(error.__cause__, InsufficientPrivilege)
            advice = _IF_DENIED if is_denied else _IF_INTERRUPTED
            raise CommandError(
                f"The move was interrupted: {first_line(error)}. {advice}"
            ) from None

    def _move(self, options: dict[str, Any]) -> None:
        move = TenantMove(
            shell_user(),
            options["tenant"],
            source=options["from"],
            target=options["to"],
            patience=timedelta(seconds=options["timeout"]),
            reason=options["reason"],
        )
        for alias in (move.source, move.target):
            require_usable_schema(alias)
        if options["hold"]:
            with showing_progress(self.stderr, _IF_INTERRUPTED):
                move.hold()
            self.write({"is_held": True}, ["held; no jobs are running"], options)
        elif options["release"]:
            move.release()
            self.write({"is_held": False}, ["released"], options)
        else:
            with showing_progress(self.stderr, _IF_INTERRUPTED):
                moved = move.run()
            self.write(moved, _format_move(moved), options)


def _format_move(moved: Moved) -> Iterator[str]:
    yield f"unfinished jobs moved: {moved.unfinished}"
    yield f"finished jobs moved: {moved.finished}"
    yield f"schedules moved: {moved.schedules}"
    for text, ids in (
        ("not moved (linked to jobs that can't move)", moved.stayed),
        ("duplicates (same idempotency key as a job on the new shard; both run)", moved.twins),
    ):
        if ids:
            yield f"{text}: {', '.join(map(str, ids))}"
