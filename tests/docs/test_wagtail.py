"""A new site of Wagtail, with the settings of the guide: its tasks run in our worker."""

from __future__ import annotations

import pytest

from tools.interpreters import find_python

from .blocks import DOCS, blocks_of
from .reader import Stranger

DATABASES = """
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "wagtail"}}
"""

ADD_PAGE = """
from django.core.files.base import ContentFile
from wagtail.documents.models import Document
from home.models import HomePage

HomePage.objects.get().add_child(instance=HomePage(title="Quijote"))
Document.objects.create(title="Menu", file=ContentFile(b"Queso", name="menu.txt"))
"""

DELETE_DOCUMENT = """
from wagtail.documents.models import Document

Document.objects.get().delete()
"""

SEARCH = """
from home.models import HomePage

print("found", HomePage.objects.search("quijote").count())
"""

pytestmark = pytest.mark.exhaustive


@pytest.mark.timeout(600)
def test_the_tasks_of_wagtail_run_in_a_worker(wheel, tmp_path):
    editor = Stranger(tmp_path, "wagtail", find_python(("3.13", "3.12", "3.11", "3.14")))
    (settings,) = [
        block
        for block in blocks_of(DOCS / "guide" / "django-tasks.md")
        if block.caption.startswith("mysite/settings/base.py")
    ]

    def shell(code):
        return editor.run("manage.py", "shell", "--verbosity", "0", "--command", code)

    with editor.running:
        editor.install(wheel, "psycopg[binary]", "wagtail>=8")
        editor.run(".venv/bin/wagtail", "start", "mysite", ".")
        editor.write("mysite/settings/base.py", settings.code + DATABASES, at_the_end=True)
        editor.make_database()
        editor.run("manage.py", "migrate", "--verbosity", "0")
        shell(ADD_PAGE)
        before = shell(SEARCH)

        editor.run("manage.py", "pgjobs_worker", "--until-empty")
        document = tmp_path / "media" / "documents" / "menu.txt"
        was_there = document.exists()
        shell(DELETE_DOCUMENT)
        editor.run("manage.py", "pgjobs_worker", "--until-empty")

        assert before == "found 0\n"
        assert shell(SEARCH) == "found 1\n"
        assert (was_there, document.exists()) == (True, False)
