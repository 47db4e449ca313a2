"""``startup``: the CPU time of ``django.setup()``, with and without this package."""

from __future__ import annotations

import subprocess
from functools import partial
from statistics import median
from typing import Final

from .context import Context
from .processes import python
from .turns import ratio_of, take_turns

_PLAIN: Final = ("django.contrib.auth", "django.contrib.contenttypes")
_PROJECTS: Final = {
    "without the admin": _PLAIN,
    "with the admin": (
        *_PLAIN,
        "django.contrib.admin",
        "django.contrib.messages",
        "django.contrib.sessions",
    ),
}

#: The time includes the interpreter's own startup. Nothing connects to the database.
_PROGRAM: Final = """
import sys, time
# As in production, modules are compiled only once.
sys.dont_write_bytecode = False
import django
from django.conf import settings
settings.configure(
    INSTALLED_APPS=sys.argv[1:],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql"}},
)
django.setup()
print(time.process_time())
"""


def run(context: Context) -> None:
    """Measure, print and record the seconds of new processes, in turns."""
    for project, apps in _PROJECTS.items():
        ways = {
            "Django alone": partial(_seconds, *apps),
            "with pgjobs": partial(_seconds, *apps, "django_pgjobs"),
        }
        times = take_turns(ways, context.pick(11, 3))
        row = {"project": project} | {name: median(values) for name, values in times.items()}
        context.report.add("startup", row | ratio_of(times["with pgjobs"], times["Django alone"]))
    context.report.print_table(
        "startup",
        "startup: seconds of CPU time until django.setup() returns",
        ["project", "Django alone", "with pgjobs", "ratio", "margin"],
    )


def _seconds(*apps: str) -> float:
    return float(subprocess.check_output(python("-c", _PROGRAM, *apps)))
