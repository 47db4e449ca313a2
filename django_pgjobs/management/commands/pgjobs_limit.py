"""``manage.py pgjobs_limit``: override a rate limit or concurrency limit."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from ...conf import get_connection
from ...operations.actions.limit_keys import find_limit_declarations, override_key, stored_key
from ...operations.actions.limits import COLUMNS, override_limit
from ...operations.typed_keys import read_key_part
from ...schema.gate_names import gate_label
from ...shards import ask_each
from ...store.monitoring.stuck import list_limit_rules
from ..arguments import add_reason_option, integer_or_none, read_numbers, tenant
from ..interaction import shell_user
from ..options import Many
from ..shard_command import DatabaseCommand


class Command(DatabaseCommand):
    help = "Override a limit's concurrency or rate, for all jobs or for one tenant or key."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("name", help="The limit's name.")
        for flag, meaning in (
            ("--concurrency", "How many jobs may run at once."),
            ("--per-period", "How many jobs may start per declared period."),
        ):
            parser.add_argument(
                flag,
                type=integer_or_none,
                metavar="N",
                help=f"{meaning} 0 pauses the jobs, and none removes the override.",
            )
        parser.add_argument(
            "--resume", action="store_true", help="End the wait after LimitExhausted."
        )
        parser.add_argument("--tenant", type=tenant, help="Only for this tenant.")
        parser.add_argument(
            "--key",
            action=Many,
            split=False,
            metavar="NAME=VALUE",
            help="Only for this value of an argument in the limit's by. Repeat it for each.",
        )
        add_reason_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        name = options["name"]
        reason = options["reason"]
        resume = options["resume"]
        numbers = read_numbers(options, COLUMNS)
        if not (numbers or resume):
            raise CommandError("Specify --concurrency, --per-period or --resume.")
        if options["tenant"] is None and not options["key"]:
            subject = name
            override_limit(shell_user(), name, reason, resume=resume, **numbers)
        else:
            key = _read_key(name, options["tenant"], options["key"])
            subject = f"{name}/{key}"
            override_key(shell_user(), name, key, reason, resume=resume, **numbers)

        label = gate_label(subject)
        lines = [f"{label}: {option} override is {options[option]}" for option in numbers]
        if resume:
            lines.append(f"{label}: resumed")
        is_paused = _is_paused(subject)
        self.write({"limit": subject, **numbers, "paused": is_paused}, lines, options)
        if is_paused and 0 not in numbers.values():
            self.warn("The jobs are still paused by an override of 0.")


def _read_key(name: str, tenant_id: int | None, texts: list[str]) -> str:
    """Return the stored key of a tenant, of typed values of ``by``, or of both."""
    chosen: dict[str, Any] = {} if tenant_id is None else {"tenant": tenant_id}
    if not texts:
        return stored_key(name, **chosen)
    declarations = [limit for limit in find_limit_declarations(name) if limit.by]
    if not declarations:
        # This raises, and says whether the limit is unknown or has no keys.
        return stored_key(name, key=texts, **chosen)
    typed = {argument: value for argument, _sign, value in (text.partition("=") for text in texts)}
    for limit in declarations:
        if set(limit.by) == set(typed) and len(typed) == len(texts) and all(typed.values()):
            values = tuple(read_key_part(limit, part, typed[part]) for part in limit.by)
            return stored_key(name, key=values if len(values) > 1 else values[0], **chosen)
    wanted = " ".join(f"--key {argument}=VALUE" for argument in declarations[0].by)
    raise CommandError(f"A key of the limit {name!r} is written as: {wanted}")


def _is_paused(subject: str) -> bool:
    """Return whether a limit, or one of its keys, lets no job start on some shard."""
    rules_by_shard = ask_each(lambda: list_limit_rules(get_connection(), [subject]))
    return any(rule.is_zero for rules in rules_by_shard.values() for rule in rules)
