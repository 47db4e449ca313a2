"""``startup``: the CPU time of ``django.setup()``, with and without this package."""

from __future__ import annotations

import os
import subprocess
from functools import partial
from statistics import median
from typing import Final

from .context import Context
from .processes import CHECKOUT, python
from .turns import ratio_of, take_turns

#: The app ``benchmarks`` has a model and a ``jobs`` module.
_APPS: Final = ("django.contrib.auth", "django.contrib.contenttypes", "benchmarks")
_ADMIN: Final = ("django.contrib.admin", "django.contrib.messages", "django.contrib.sessions")

#: When startup_project.py prints its time.
_STAGES: Final = ("django.setup()", "system checks")


def run(context: Context) -> None:
    """Measure, print and record the seconds of new processes, in turns."""
    for has_admin, apps in (("no", _APPS), ("yes", (*_APPS, *_ADMIN))):
        ways = {
            "Django alone": partial(_measure, *apps),
            "with pgjobs": partial(_measure, *apps, "django_pgjobs"),
        }
        turns = take_turns(ways, context.pick(9, 2))
        for stage in _STAGES:
            times = {name: [turn[stage] for turn in turns[name]] for name in ways}
            row = {"admin": has_admin, "until": stage} | {n: median(times[n]) for n in ways}
            ratio = ratio_of(times["with pgjobs"], times["Django alone"])
            context.report.add("startup", row | ratio)
    context.report.print_table(
        "startup",
        "startup: seconds of CPU time of a new process",
        ["admin", "until", "Django alone", "with pgjobs", "ratio", "margin"],
    )


def _measure(*apps: str) -> dict[str, float]:
    # As in production, modules are compiled only once: in the first turn, which is discarded.
    environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": ""}
    command = python("-m", "benchmarks.startup_project", *apps)
    output = subprocess.check_output(command, cwd=CHECKOUT, env=environment)
    return dict(zip(_STAGES, map(float, output.split()), strict=True))
