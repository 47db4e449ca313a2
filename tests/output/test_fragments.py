"""What the tags render for a page, and for a fragment that a script inserts."""

from __future__ import annotations

import pytest
from django.template import Context, RequestContext, Template

from .jobs import says

pytestmark = pytest.mark.django_db

TAGS = Template("{% load pgjobs %}{% job_output job %}{% job_progress job %}")


def test_only_a_page_that_the_browser_loads_itself_refreshes_without_scripts(rf):
    values = {"job": says.enqueue(words=[])}

    def refreshes(headers):
        page = TAGS.render(RequestContext(rf.get("/", headers=headers), values))
        return page.count('<meta http-equiv="refresh" content="3">')

    assert refreshes({}) == refreshes({"Sec-Fetch-Mode": "navigate"}) == 2
    assert not refreshes({"Sec-Fetch-Mode": "cors"})
    assert not refreshes({"Accept": "*/*"})
    for name in ("HX-Request", "Turbo-Frame", "X-Turbo-Request-Id", "X-Requested-With"):
        assert not refreshes({name: "1"})
    assert "http-equiv" not in TAGS.render(Context(values))
