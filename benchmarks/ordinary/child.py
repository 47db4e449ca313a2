"""Child process of ``ordinary``.

    python -m benchmarks.ordinary.child migrate|age|serve

``serve`` reads a JSON list from each line: a method of ``Web`` and its arguments. It responds
with the method's result, or 0.
"""

from __future__ import annotations

import json
import sys
from typing import Final

import django
from django.core.management import call_command
from django.db import connection

from ..database import make_partitions
from .history import add_days

#: The default retention period, including today.
_DAYS: Final = 90


def _migrate() -> None:
    call_command("migrate", verbosity=0)
    make_partitions()


def _age() -> None:
    add_days(range(1, _DAYS))
    with connection.cursor() as cursor:
        cursor.execute("ANALYZE jobs_completed")


def _serve() -> None:
    from .web import Web  # noqa: PLC0415

    web = Web()
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        print(getattr(web, method)(*arguments) or 0, flush=True)


if __name__ == "__main__":
    django.setup()
    commands = {"migrate": _migrate, "age": _age, "serve": _serve}
    commands[sys.argv[1]]()
