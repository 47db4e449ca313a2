"""Child process of ``ordinary`` and ``width``.

    python -m benchmarks.ordinary.child migrate|age|serve

``serve`` reads a JSON list from each line: a method of the class that the setting
``BENCHMARK_WEB`` names, and its arguments. It responds with the method's result as JSON.
"""

from __future__ import annotations

import json
import sys
from typing import Final

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connection
from django.utils.module_loading import import_string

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
    web = import_string(settings.BENCHMARK_WEB)()
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        print(json.dumps(getattr(web, method)(*arguments)), flush=True)


if __name__ == "__main__":
    django.setup()
    commands = {"migrate": _migrate, "age": _age, "serve": _serve}
    commands[sys.argv[1]]()
