"""The tests of the how-to pass in a project that its reader has just made."""

from __future__ import annotations

import os
import subprocess
import sys
from urllib.parse import urlsplit

import pytest
from django.core.management import call_command

from .blocks import DOCS, blocks_of

pytestmark = pytest.mark.slow

PAGES = ("start/tutorial.md", "guide/testing.md", "reference/testing.md")


@pytest.fixture
def project(tmp_path):
    """Make the project of the tutorial, with the tests of the how-to; return a way to run them."""
    url = urlsplit(os.environ["DATABASE_URL"])
    environment = {
        **{k: v for k, v in os.environ.items() if not k.startswith(("DJANGO_", "PYTEST_"))},
        # Other runs of this test may use the same server.
        "DATABASE_URL": url._replace(path=f"/bookshop_{os.getpid()}").geturl(),
    }

    def run(*arguments):
        done = subprocess.run(
            [sys.executable, *arguments],
            cwd=tmp_path,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout
        return done.stdout

    call_command("startproject", "bookshop", str(tmp_path))
    write(tmp_path / "orders/__init__.py", "")
    for page in PAGES:
        for block in blocks_of(DOCS / page):
            name, _, at_the_end = block.caption.partition(", ")
            if "/" in name:
                write(tmp_path / name, block.code, is_appended=bool(at_the_end))
    return run


def write(path, code, *, is_appended=False):
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a" if is_appended else "w", encoding="utf-8") as file:
        file.write(f"\n\n{code}")


@pytest.mark.exhaustive
def test_the_examples_pass_with_django(project):
    assert "\nOK\n" in project("manage.py", "test", "--noinput")


def test_the_examples_pass_with_pytest(project):
    options = ("--ds=bookshop.settings", "--nomigrations", "-Werror")

    output = project("-m", "pytest", *options, "orders/tests.py", "orders/test_orders.py")

    assert " 9 passed" in output, output
