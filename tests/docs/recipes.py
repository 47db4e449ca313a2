"""A reader who adds the recipes to the tutorial's project."""

from __future__ import annotations

import json
import subprocess

import psycopg
from django.core.management import call_command

from .blocks import DOCS, blocks_of
from .reader import wait_for
from .tutorial import TUTORIAL, TutorialReader

RECIPES = DOCS / "guide" / "recipes.md"

#: The module that the page leaves to its reader.
GENRES = """
import logging

class Classifier:
    def predict(self, title):
        logging.getLogger("genres").info("predicted")
        return "novel"

def load_classifier():
    with open("loads", "a") as file:
        file.write("loaded ")
    return Classifier()
"""


class RecipeReader(TutorialReader):
    """Writes all files first, so that the recipes share one migration and one worker."""

    def make_project(self):
        """Return the code of the blocks that aren't files."""
        self.make_database()
        call_command("startproject", "bookshop", str(self.directory))
        self.write("orders/__init__.py", "")
        self.write("orders/genres.py", GENRES)
        for block in [*blocks_of(TUTORIAL), *blocks_of(RECIPES)]:
            if "." in block.caption:
                self.follow(block)
        return [block.code for block in blocks_of(RECIPES) if "." not in block.caption]

    def console(self, code):
        return "".join(self.run(*line.split()[2:]) for line in code.splitlines())

    def shell(self, code, typed=""):
        return subprocess.check_output(
            [self.python, "manage.py", "shell", "--no-imports", "--command", code],
            cwd=self.directory,
            env=self.environment,
            input=typed,
            text=True,
        )

    def select(self, query):
        with psycopg.connect(self.database_url) as connection:
            return [value for (value,) in connection.execute(f"SELECT {query}")]

    def work(self):
        """Run a worker until all jobs have finished; return its log records."""
        worker = self.start("manage.py", "pgjobs_worker")
        wait_for(
            lambda: worker.poll() is not None or not self.select("id FROM jobs_active"),
            "all jobs finish",
        )
        worker.terminate()
        assert worker.wait() == 0, self.output()
        return [json.loads(line) for line in self.output().splitlines() if line.startswith("{")]
