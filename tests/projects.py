"""Run a program beside a small project, in its own process."""

from __future__ import annotations

import os
import subprocess
import sys
import textwrap

import pytest

# No server listens at this address, so a query at import time would fail.
SETTINGS = """
    SECRET_KEY = "x"
    INSTALLED_APPS = ["shop", "django.contrib.auth", "django.contrib.contenttypes",
                      "django_pgjobs"]
    DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1",
                             "PORT": "1", "NAME": "none"}}
    USE_TZ = True
    TASKS = {"default": {"BACKEND": "django_pgjobs.backend.PgJobsBackend"}}
"""
FILES = {"package": "__init__"}
JOBS = """
    from django_pgjobs import job

    @job
    def send(order_id: int) -> None:
        pass
"""
SHOW = """
    import django
    django.setup()
    from django_pgjobs.definitions.registry import registry
    print(*sorted(definition.name for definition in registry))
"""


@pytest.fixture
def run(tmp_path):
    """Return a function that runs a program beside a project, whose app has these modules."""

    def run(program, settings=SETTINGS, **modules):
        for name, text in {"package": "", **modules}.items():
            path = tmp_path / "shop" / f"{FILES.get(name, name)}.py"
            path.parent.mkdir(exist_ok=True)
            path.write_text(textwrap.dedent(text), encoding="utf-8")
        (tmp_path / "settings.py").write_text(textwrap.dedent(settings), encoding="utf-8")
        environment = {
            **os.environ,
            "PYTHONPATH": os.pathsep.join([str(tmp_path), *filter(None, sys.path)]),
            "DJANGO_SETTINGS_MODULE": "settings",
        }
        result = subprocess.run(
            [sys.executable, "-W", "error", "-c", textwrap.dedent(program)],
            cwd=tmp_path,
            env=environment,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert result.returncode == 0, result.stderr
        return result.stdout.split()

    return run
