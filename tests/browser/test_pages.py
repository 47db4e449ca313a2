"""Every page in a browser: it passes axe-core, fits the window and shows its fields.

``make integration NAME=browser`` checks all pages in all views, with Django's theme and Unfold.
"""

from __future__ import annotations

import os
import subprocess
import sys
from importlib.util import find_spec

import pytest

from django_pgjobs.admin.jobs import list_page
from tests import factories
from tests.browser.viewing import IS_COMPLETE
from tests.fixtures.browser import check_accessibility, has_overflow
from tests.tiers import sample

#: Width, whether it is dark, and which pages; None for all.
VIEWS = [
    pytest.param(390, True, ("overview", "jobs dead", "job dead"), id="phone-dark-some"),
    pytest.param(390, True, None, id="phone-dark", marks=pytest.mark.exhaustive),
    pytest.param(1280, False, None, id="desk-light", marks=pytest.mark.exhaustive),
]
if IS_COMPLETE:
    VIEWS += [
        pytest.param(390, False, None, id="phone-light"),
        pytest.param(1280, True, None, id="desk-dark"),
    ]


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("width", "dark", "names"), VIEWS)
def test_every_page_is_accessible(visitor, pages, *, width, dark, names, subtests, monkeypatch):
    # More rows would look the same, and axe-core is slow.
    monkeypatch.setattr(list_page, "PAGE", 6)
    page = visitor.open(pages["log"], width=width, dark=dark)
    if names:
        pages = {name: pages[name] for name in names}
    elif not IS_COMPLETE:
        # The first of each kind in one view, and the last in the other.
        ordered = reversed(pages.items()) if dark else pages.items()
        pages = {name.split()[0]: path for name, path in ordered}

    for name, path in pages.items():
        with subtests.test(name):
            assert page.goto(path).url.endswith(path)
            assert page.locator("#pgjobs").count() == 1
            assert not has_overflow(page)
            check_accessibility(page)


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_draining", [False, True])
def test_a_pod_fits_a_german_phone(visitor, settings, is_draining):
    settings.LANGUAGE_CODE = "de"
    name = "worker-default-7d9f8b6c5d-x2k9p"
    factories.JobWorkerFactory(worker_id=f"{name}:12345:a1b2", is_draining=is_draining)

    page = visitor.open("/admin/django_pgjobs/jobworker/", width=390)

    assert page.get_by_text(name).count() == 1
    assert not has_overflow(page)


@pytest.mark.exhaustive
def test_the_overview_fits_a_german_phone(visitor, settings, pages):
    settings.LANGUAGE_CODE = "de"

    page = visitor.open(pages["overview"], width=390)

    assert page.locator("#queues").get_by_text("Pausieren").count() > 0
    assert not has_overflow(page)


@pytest.mark.exhaustive
def test_the_theme_shows_fields_and_a_way_to_log_out(visitor, pages):
    page = visitor.open(pages["confirm redrive"])

    border = page.get_by_label("Reason").evaluate("field => getComputedStyle(field).borderWidth")

    assert border == "1px"
    assert page.locator("form[action$='/logout/']").count()


@pytest.mark.exhaustive
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("theme", "chosen"),
    sample(
        [
            ("unfold", "the_theme_shows or an_engineer_finds or a_form_is_saved"),
            ("grappelli", "controls_are_usable"),
            ("jazzmin", "controls_are_usable"),
        ]
    ),
    ids=["unfold", "grappelli", "jazzmin"],
)
def test_in_another_theme(theme, chosen):
    if find_spec(theme) is None:
        pytest.skip(f"{theme} is not installed.")
    # INSTALLED_APPS can't change within a process. The subprocess starts its own database server.
    command = ["pytest", f"--ds=tests.browser.{theme}_settings", "--tier=all", "-k", chosen]
    environment = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("PYTEST_", "DATABASE_URL"))
    }

    done = subprocess.run(
        [sys.executable, "-m", *command, os.path.dirname(__file__)],
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stdout
