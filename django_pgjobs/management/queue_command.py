"""Base class for the commands that take queues, job names or tenants: pause and resume."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Callable
from functools import partial
from typing import Any, ClassVar

from django.core.management.base import CommandError

from ..monitoring.database.schema import require_schema
from ..monitoring.tenant_keys import read_tenant_labels
from ..operations.actions.reasons import check_reason
from ..operations.actions.tenant_caps import is_on_shard
from ..operations.tenant_names import format_tenant
from .arguments import Tenants, add_job_option, add_reason_option, tenant
from .interaction import shell_user
from .job_selection import check_tenant_keyword
from .names import explain_queue, find_unknown_queues, resolve_jobs
from .options import Many
from .shard_command import ShardCommand


class QueueCommand(ShardCommand):
    """Applies an action to each of the named queues, jobs and tenants.

    Attributes:
        participle: the word for a changed queue in the output, such as "paused".
        unchanged: the text for a queue that needed no change, such as "already paused".
        apply_to_queue: the operation on one queue, which returns False if it needed no change.
        apply_to_job: likewise, on the jobs with one name.
        apply_to_tenant: likewise, on one tenant.
        keywords: the options that are passed on to those operations.
    """

    participle: ClassVar[str]
    unchanged: ClassVar[str]
    apply_to_queue: Callable[..., bool]
    apply_to_job: Callable[..., bool]
    apply_to_tenant: Callable[..., bool]
    keywords: ClassVar[tuple[str, ...]] = ("reason",)

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("queue", action=Many, nargs="*", help="Queue names.")
        add_job_option(parser, "The jobs with these names, in any queue.")
        parser.add_argument(
            "--tenant", action=Tenants, type=tenant, help="Tenant ids, UUIDs, names or keys."
        )
        add_reason_option(parser)

    def execute(self, *args: Any, **options: Any) -> Any:
        check_tenant_keyword(options)
        return super().execute(*args, **options)

    def prepare(self, options: dict[str, Any]) -> dict[str, Any]:
        has_names = options["queue"] or options["job"]
        if not (has_names or options["tenant"]):
            raise CommandError("Specify a queue name, --job or --tenant.")
        if has_names and options["tenant"]:
            # In other commands --tenant narrows the selection, which it can't do here.
            raise CommandError("--tenant applies to all of a tenant's jobs, so give it alone.")
        check_reason(options["reason"])
        # Not an error: a queue can be paused before its first job.
        for name, known_queues in find_unknown_queues(options["queue"]).items():
            self.note_unknown(options, explain_queue(name, known_queues))
        return options | {"job": resolve_jobs(options["job"], partial(self.note_unknown, options))}

    def handle(self, *args: Any, **options: Any) -> None:
        require_schema()
        user = shell_user()
        given = {name: options[name] for name in self.keywords}
        outcomes = [(name, self.apply_to_queue(user, name, **given)) for name in options["queue"]]
        outcomes += [(name, self.apply_to_job(user, name, **given)) for name in options["job"]]
        labels = read_tenant_labels(options["tenant"], shows_payloads=True)
        outcomes += [
            (f"tenant {format_tenant(pk, labels)}", self.apply_to_tenant(user, pk, **given))
            for pk in filter(is_on_shard, options["tenant"])
        ]
        data = {
            self.participle: [name for name, is_changed in outcomes if is_changed],
            "unchanged": [name for name, is_changed in outcomes if not is_changed],
        }
        lines = (
            f"{name}: {self.participle if is_changed else self.unchanged}"
            for name, is_changed in outcomes
        )
        self.write(data, lines, options)

    def note_unknown(self, options: dict[str, Any], message: str) -> None:
        """Warn of a name that nothing uses."""
        self.warn(message)
