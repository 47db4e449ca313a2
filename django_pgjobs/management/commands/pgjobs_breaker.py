"""``manage.py pgjobs_breaker``: open, probe or close a circuit breaker."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any, Final

from django.core.management.base import CommandError

from ...definitions.gates.keys import split_key
from ...models import Breaker
from ...operations.actions.breakers import close_breaker, open_breaker, probe_breaker
from ...schema.gate_names import gate_label
from ...shards import ask_each
from ..arguments import add_reason_option, tenant
from ..interaction import shell_user
from ..shard_command import DatabaseCommand

#: Each action's operation, and its word in the output.
_ACTIONS: Final = {
    "open": (open_breaker, "opened"),
    "probe": (probe_breaker, "probed"),
    "close": (close_breaker, "closed"),
}


class Command(DatabaseCommand):
    help = "Open a circuit breaker, let a few jobs through it, or close it."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("action", choices=_ACTIONS, help="What to do.")
        parser.add_argument("name", help="The breaker's name, as pgjobs_health prints it.")
        parser.add_argument(
            "--tenant", type=tenant, help="Only this tenant's breakers, if it has per_tenant."
        )
        add_reason_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        operation, participle = _ACTIONS[options["action"]]
        if options["tenant"] is None:
            names = [_find_by_label(options["name"])]
        else:
            names = _find_of_tenant(options["name"], options["tenant"], options["action"])
        for name in names:
            operation(shell_user(), name, reason=options["reason"])
        lines = (f"{gate_label(name)}: {participle}" for name in names)
        self.write({participle: names}, lines, options)


def _read_keyed(**filters: str) -> list[str]:
    """Return the names of the breakers of single keys and tenants, on any shard."""

    def read() -> list[str]:
        breakers = Breaker.objects.filter(keyed_by__isnull=False, **filters)
        return list(breakers.values_list("name", flat=True))

    return sorted({name for names in ask_each(read).values() for name in names})


def _find_by_label(text: str) -> str:
    """Return the name of the key's breaker that is displayed as ``text``, or else the text."""
    names = [name for name in _read_keyed() if gate_label(name) == text]
    if len(names) > 1:
        raise CommandError(f"{text!r} is ambiguous. Use one of: {' '.join(names)}")
    return names[0] if names else text


def _find_of_tenant(declared: str, tenant_id: int, action: str) -> list[str]:
    """Return those of a tenant's breakers to which the action applies."""
    is_probe = action == "probe"
    filters = {"state": "open"} if is_probe else {}
    names = [
        name
        for name in _read_keyed(keyed_by=declared, **filters)
        if split_key(name.partition("/")[2])[0] == tenant_id
    ]
    if not names:
        raise CommandError(
            f"This tenant has no {'open ' if is_probe else ''}breaker {declared!r}. It has one "
            "only if that is declared with per_tenant, and one of its jobs has recently failed."
        )
    return names
