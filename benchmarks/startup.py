"""What a project pays for having django-pgjobs in each process, command and test run.

A project with the admin and a module of jobs takes turns with the same project without the app.
The figure is the CPU time of the whole process. For a test run, it includes the server's.
"""

from __future__ import annotations

import os
import resource
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path
from statistics import median
from typing import Final

import psycopg

from .context import Context
from .database import database
from .turns import ratio_of, take_turns
from .usage import is_postgres, parent_of, tree_seconds

#: The interpreter's arguments for each case.
CASES: Final = {
    "setup": ["-c", "import django; django.setup()"],
    "check": ["-m", "django", "check"],
    "one-test": ["-m", "django", "test", "--noinput", "shop"],
}

_SETTINGS: Final = """
SECRET_KEY = "for-benchmarks-only"
DATABASES = {{"default": {database!r}}}
CONTRIB = ["admin", "auth", "contenttypes", "sessions", "messages", "staticfiles"]
INSTALLED_APPS = [f"django.contrib.{{app}}" for app in CONTRIB] + {apps!r}
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
PROCESSORS = [
    "django.template.context_processors.request",
    "django.contrib.auth.context_processors.auth",
    "django.contrib.messages.context_processors.messages",
]
TEMPLATES = [
    {{
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {{"context_processors": PROCESSORS}},
    }}
]
ROOT_URLCONF = "shop.urls"
STATIC_URL = "static/"
"""

#: Only django-pgjobs imports jobs.py.
_APP: Final = {
    "__init__.py": "",
    "jobs.py": """
from django_pgjobs import JobContext, Retry, job

@job
def send_receipt(order_id: int) -> None: ...

@job(queue="exports", timeout="10 min", concurrency=2)
def export_orders(context: JobContext, year: int) -> None: ...

@job(debounce="5 s", max_attempts=3)
def update_index(product_id: int) -> None: ...
""",
    "urls.py": """
from django.contrib import admin
from django.urls import path

urlpatterns = [path("admin/", admin.site.urls)]
""",
    "tests.py": """
from django.contrib.auth.models import Group
from django.test import TestCase

class GroupTests(TestCase):
    def test_there_is_none(self):
        self.assertFalse(Group.objects.exists())
""",
}


def run(context: Context) -> None:
    """Measure each case with and without the app."""
    with database(context.server_url, "startup") as url, tempfile.TemporaryDirectory() as folder:
        project = Path(folder)
        _write_project(project, url)
        server = _find_server(url)
        for case in context.cases_of(CASES):
            is_test = case == "one-test"
            measure = partial(_measure, project, CASES[case], server if is_test else None)
            ways = {name: partial(measure, name) for name in ("with_us", "without_us")}
            seconds = take_turns(ways, context.pick(11 if is_test else 19, 3))
            row = {f"{name} ms": 1000 * median(values) for name, values in seconds.items()}
            ratio = ratio_of(seconds["with_us"], seconds["without_us"])
            context.report.add("startup", {"case": case, **row, **ratio})
    title = "CPU time of a process" + ("" if server else ", without that of the remote server")
    columns = ["case", "with_us ms", "without_us ms", "ratio", "margin"]
    context.report.print_table("startup", title, columns)


def _write_project(project: Path, url: str) -> None:
    (project / "shop").mkdir()
    for name, text in _APP.items():
        (project / "shop" / name).write_text(text, encoding="utf-8")
    options = psycopg.conninfo.conninfo_to_dict(url)
    entry = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": options.pop("dbname"),
        "OPTIONS": options,
    }
    for name, apps in (("with_us", ["django_pgjobs", "shop"]), ("without_us", ["shop"])):
        settings = _SETTINGS.format(database=entry, apps=apps)
        (project / f"{name}.py").write_text(settings, encoding="utf-8")


def _find_server(url: str) -> int | None:
    """Return the ID of the server's main process, if it runs on this machine."""
    with psycopg.connect(url) as connection:
        backend = connection.info.backend_pid
        return parent_of(backend) if is_postgres(backend) else None


def _measure(project: Path, arguments: list[str], server: int | None, settings: str) -> float:
    """Run the interpreter in the project, and return the CPU seconds that it and a server used."""
    # The first turn compiles the modules, as an installation does.
    environment = os.environ | {
        "DJANGO_SETTINGS_MODULE": settings,
        "PYTHONDONTWRITEBYTECODE": "",
        "PYTHONPYCACHEPREFIX": str(project / "bytecode"),
    }
    before = _seconds_so_far(server)
    result = subprocess.run(
        [sys.executable, *arguments],
        cwd=project,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stderr
    return _seconds_so_far(server) - before


def _seconds_so_far(server: int | None) -> float:
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return children.ru_utime + children.ru_stime + (tree_seconds(server) if server else 0)
