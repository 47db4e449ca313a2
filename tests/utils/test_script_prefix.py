"""The project's code gets FORCE_SCRIPT_NAME in our threads. The tour compares it in each pool."""

from __future__ import annotations

from contextvars import Context

import pytest
from django.urls import get_script_prefix, reverse, set_script_prefix

from django_pgjobs import get_job
from django_pgjobs.testing import run_jobs
from django_pgjobs.utils.script_prefix import apply_script_prefix
from tests.projects import SETTINGS, run

__all__ = ["run"]

HOOK = """
    from django.templatetags.static import static
    from django_pgjobs import on_process_start

    @on_process_start
    def load_logo():
        print(static("logo.png"))
"""
START = """
    import django
    django.setup(set_prefix=False)
    from django_pgjobs.worker.process_hooks import prepare_process
    prepare_process()
"""


@pytest.mark.parametrize(
    ("name", "url"),
    [(None, "/admin/"), ("", "/admin/"), ("/", "/admin/"), ("/shop/", "/shop/admin/")],
)
def test_a_link_has_a_prefix_only_if_the_site_does(db, declare, settings, name, url):
    settings.FORCE_SCRIPT_NAME = name

    @declare
    def build_link():
        return reverse("admin:index")

    handle = build_link.enqueue()

    run_jobs()

    assert get_job(handle.id).result == url
    assert get_script_prefix() == "/"


def test_a_prefix_that_is_set_already_stays(settings):
    settings.FORCE_SCRIPT_NAME = "/shop"
    variables = Context()
    variables.run(set_script_prefix, "/own")

    variables.run(apply_script_prefix)

    assert variables.run(get_script_prefix) == "/own/"


@pytest.mark.slow
def test_a_startup_hook_gets_the_prefix(run):
    settings = f'{SETTINGS}\n    FORCE_SCRIPT_NAME = "/shop"\n    STATIC_URL = "static/"'

    assert run(START, settings, jobs=HOOK) == ["/shop/static/logo.png"]
