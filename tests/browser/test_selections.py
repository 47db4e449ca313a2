"""A tick never moves to another row, whatever has happened to the list meanwhile."""

from __future__ import annotations

from functools import partial

import pytest

from django_pgjobs.models import Quota
from tests import factories
from tests.admin.conftest import url
from tests.browser.firefox import firefox_page

pytestmark = pytest.mark.exhaustive

#: Each list, and a function that adds a row to it.
LISTS = [
    (f"{url('completedjob')}?status=dead", factories.dead_job),
    (url("cronschedule"), factories.CronScheduleFactory),
    (url("quota"), partial(Quota.objects.create, max_backlog=1)),
]


@pytest.fixture(params=["chromium", "firefox"])
def tab(request, visitor, tmp_path):
    """Return a page of each browser, with a superuser's session."""
    page = visitor.open("/admin/")
    if request.param == "chromium":
        yield page
        return
    with firefox_page(tmp_path, visitor.site) as other:
        other.goto("/admin/login/")
        for cookie in page.context.cookies():
            other.add_cookie(cookie["name"], cookie["value"])
        yield other


def read_boxes(tab, state=""):
    boxes = f"document.querySelectorAll('tbody input[type=checkbox]{state}')"
    return tab.evaluate(f"[...{boxes}].map(box => box.value)")


@pytest.mark.parametrize("how", ["back", "reload"])
def test_a_tick_stays_with_its_row_or_is_gone(tab, how):
    for path, add_row in LISTS:
        rows = [add_row() for _ in range(4)]
        tab.goto(path)
        first, second, *_ = read_boxes(tab)
        tab.click(f"tbody input[type=checkbox][value='{second}']")
        assert read_boxes(tab, ":checked") == [second]

        type(rows[0]).objects.filter(pk=first).delete()
        if how == "back":
            tab.goto("/admin/")
            tab.go_back()
        else:
            tab.reload()

        assert set(read_boxes(tab, ":checked")) <= {second}, path
