"""Circular imports between a jobs module and the modules that an app's ready() imports."""

from __future__ import annotations

import pytest

from tests.projects import JOBS, SETTINGS, SHOW, run
from tests.tiers import sample

__all__ = ["run"]

pytestmark = pytest.mark.slow

# Ours before the project's app, as in the README, and another app that is ready even later.
OURS_FIRST = f"""{SETTINGS}
    INSTALLED_APPS = ["django_pgjobs", "shop", "django.contrib.auth",
                      "django.contrib.contenttypes"]
"""
APPS = """
    from django.apps import AppConfig

    class Shop(AppConfig):
        name = "shop"

        def ready(self):
            print("ready")
            from . import signals
"""


@pytest.fixture
def start(run):
    """Return a function that starts Django, and lists what ran, each time that it began."""

    def start(signals, jobs, program=SHOW, settings="", **others):
        signals, jobs = f"print('signals'); {signals}", f"    print('jobs'); {jobs}{JOBS}"
        return run(program, OURS_FIRST + settings, apps=APPS, signals=signals, jobs=jobs, **others)

    return start


@pytest.mark.parametrize(
    ("signals", "jobs"),
    [
        ("from . import jobs", "from .signals import sent"),
        ("import shop.jobs", "from shop import mails"),
    ],
    ids=["direct", "indirect"],
)
def test_a_cycle_that_works_only_from_jobs_is_entered_there(start, signals, jobs):
    output = start(f"{signals}; sent = 1", jobs, mails="from shop.signals import sent")

    assert output == ["jobs", "signals", "ready", "shop.jobs.send"]


@pytest.mark.parametrize(
    ("signals", "jobs"),
    sample(
        [
            ("sent = 1; from .jobs import send", "from .signals import sent"),
            (
                "from .mails import *; from .jobs import send; sent = 2",
                "from .signals import sent",
            ),
            ("vars().update(sent=1); from .jobs import send", "from .signals import sent"),
            ("from .jobs import send; sent = 1", "from . import signals"),
        ]
    ),
    ids=["assigned", "star", "dynamic", "module"],
)
def test_a_cycle_that_works_from_ready_is_entered_there(start, signals, jobs):
    assert start(signals, jobs, mails="sent = 1") == ["ready", "signals", "jobs", "shop.jobs.send"]


@pytest.mark.exhaustive
def test_the_error_of_another_cycle_names_the_setting_that_fixes_it(start):
    cycle = "from . import jobs; sent = 1", "from . import signals; signals.sent"
    program = """
        import django
        try:
            django.setup()
        except AttributeError as error:
            print("IMPORT_JOBS_EARLY" in error.__notes__[0])
    """

    assert start(*cycle, program)[-1] == "True"
    output = start(*cycle, settings="    PGJOBS = {'IMPORT_JOBS_EARLY': True}")
    assert output == ["jobs", "signals", "ready", "shop.jobs.send"]
