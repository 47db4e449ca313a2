"""A project on SQLite is told that it needs PostgreSQL, also where the system checks don't run."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

SETTINGS = """
SECRET_KEY = "for-tests-only"
INSTALLED_APPS = ["django.contrib.contenttypes", "django_pgjobs"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
"""

TESTS = """
from django.test import TestCase

class Tests(TestCase):
    def test_nothing(self):
        pass
"""


def manage(folder, *arguments, more_settings=""):
    (folder / "lite.py").write_text(SETTINGS + more_settings)
    (folder / "test_it.py").write_text(TESTS)
    return subprocess.run(
        [sys.executable, "-m", "django", *arguments],
        cwd=folder,
        env={**os.environ, "DJANGO_SETTINGS_MODULE": "lite"},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.parametrize(
    ("arguments", "more_settings"),
    [
        (["test"], ""),
        pytest.param(
            ["test"],
            "DATABASES['default']['TEST'] = {'MIGRATE': False}",
            marks=pytest.mark.exhaustive,
        ),
        pytest.param(["migrate", "--skip-checks"], "", marks=pytest.mark.exhaustive),
    ],
    ids=["tests", "tests without migrations", "migrate"],
)
def test_sqlite_is_rejected_before_any_sql_runs(tmp_path, arguments, more_settings):
    done = manage(tmp_path, *arguments, more_settings=more_settings)

    assert done.returncode == 1
    assert "pgjobs.E003" in done.stderr
    assert "sqlite3" in done.stderr
    assert "Traceback" not in done.stderr


def test_other_apps_can_be_migrated_on_sqlite(tmp_path):
    done = manage(tmp_path, "migrate", "--skip-checks", "contenttypes")

    assert done.returncode == 0, done.stderr
