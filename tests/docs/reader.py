"""A reader who follows a page, in their own directory and database."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from urllib.error import URLError
from urllib.parse import urlsplit

import psycopg

from example_project.browser import Browser
from tools.machine import free_port

from .blocks import DOCS, blocks_of

#: Versions of Django, each with versions of Python that it runs on.
DJANGOS = {"5.2": ("3.11", "3.12"), "6.1": ("3.13", "3.12", "3.14")}


class Reader:
    """Runs the commands of a page and writes its files.

    Args:
        directory: of the project.
        name: of the database in the page's settings; the reader's own is called otherwise.
        python: the interpreter that the page calls ``python``.
    """

    def __init__(self, directory: Path, name: str, python: str = sys.executable) -> None:
        url = urlsplit(os.environ["DATABASE_URL"])
        self.directory = directory
        self.python = python
        self.names = name, f"{name}_{os.getpid()}"
        self.port = free_port()
        self.site = Browser(f"http://127.0.0.1:{self.port}")
        self.maintenance = url._replace(path="/postgres").geturl()
        self.running = ExitStack()
        # The settings of a page name no server: libpq finds it here.
        self.environment = {
            **{k: v for k, v in os.environ.items() if not k.startswith(("DJANGO_", "PYTEST_"))},
            "PGHOST": url.hostname or "",
            "PGPORT": str(url.port or 5432),
            "PGUSER": url.username or "",
            "PGPASSWORD": url.password or "",
            "PYTHONUNBUFFERED": "1",
        }

    def write(self, path, code, *, at_the_end=False):
        """Write a file, or the end of one."""
        written, mine = self.names
        file = self.directory / path
        file.parent.mkdir(parents=True, exist_ok=True)
        with file.open("a" if at_the_end else "w", encoding="utf-8") as stream:
            stream.write("\n" + code.replace(f'"{written}"}}', f'"{mine}"}}'))

    def copy(self, block):
        """Write a code block to its file."""
        # The path stands in the first line, as a comment.
        first, _, code = block.code.partition("\n")
        path, at_the_end = re.search(r"([\w./]+\.\w+)(, at the end)?", first).groups()
        self.write(path, code, at_the_end=at_the_end is not None)

    def make_database(self):
        """Do what ``createdb`` does; drop the database at the end."""
        _, name = self.names
        self.execute(f"CREATE DATABASE {name}")
        self.running.callback(self.execute, f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")

    def run(self, *arguments):
        """Run Python until it ends; return what it prints."""
        done = subprocess.run(
            [self.python, *arguments],
            cwd=self.directory,
            env=self.environment,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    def start(self, *arguments):
        """Start Python, and end it with the test."""
        with (self.directory / "output.log").open("ab") as log:
            process = subprocess.Popen(
                [self.python, *arguments],
                cwd=self.directory,
                env=self.environment,
                stdout=log,
                stderr=subprocess.STDOUT,
            )
        self.running.callback(process.wait)
        self.running.callback(process.terminate)
        return process

    def start_site(self, *arguments):
        """Start the website, and return when it answers."""
        self.start(*arguments, "--noreload", str(self.port))
        wait_for(self._answers, "the website answers")

    def _answers(self):
        try:
            return bool(self.site.get("/"))
        except URLError:
            return False

    def output(self):
        """Return what the processes have printed."""
        return (self.directory / "output.log").read_text(encoding="utf-8")

    def execute(self, statement):
        """Execute a statement in the database of the server's own."""
        with psycopg.connect(self.maintenance, autocommit=True) as connection:
            connection.execute(statement)


class Stranger(Reader):
    """A reader who has nothing but an interpreter: ``python`` is that of a new environment."""

    def __init__(self, directory: Path, name: str, python: str) -> None:
        super().__init__(directory, name, str(directory / ".venv/bin/python"))
        # Without pip, which Debian keeps out of new environments; ours fills it.
        subprocess.run([python, "-m", "venv", "--without-pip", directory / ".venv"], check=True)

    def install(self, *packages):
        """Do what ``pip install`` does."""
        pip = [sys.executable, "-m", "pip", "--disable-pip-version-check", "--python", self.python]
        subprocess.run([*pip, "install", "--quiet", *map(str, packages)], check=True)


def quickstart_blocks(folder):
    """Return the code blocks of the README's quickstart, which is copied to a folder."""
    text = (DOCS.parent / "README.md").read_text(encoding="utf-8")
    steps = re.search(r"^## Quickstart$.*?(?=^## )", text, re.M | re.S)[0]
    page = folder / "steps.md"
    page.write_text(steps, encoding="utf-8")
    return blocks_of(page)


def wait_for(condition, what):
    """Return the first true value of ``condition``."""
    end = time.monotonic() + 120
    while not (value := condition()):
        assert time.monotonic() < end, f"Waited in vain for this: {what}."
        time.sleep(0.05)
    return value
