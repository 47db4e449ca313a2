"""Under each admin theme, every control can be read and clicked."""

from __future__ import annotations

import pytest
from django.apps import apps

from django_pgjobs.admin.jobs import list_page
from tests.browser.viewing import IS_COMPLETE
from tests.fixtures.browser import has_theme

SAMPLE = ("jobs dead", "schedules", "list attempts", "health")

CONTROLS = "#pgjobs :is(.button, .pg-nav a), .breadcrumbs a, .grp-object-tools a"

CLIPPED_OR_COVERED = """controls => controls.filter(one => one.checkVisibility()).filter(one => {
    one.scrollIntoView({block: "center", behavior: "instant"});
    const box = one.getClientRects()[0];
    const top = document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2);
    return one.scrollWidth > one.clientWidth + 2 || !one.contains(top);
}).map(one => one.innerText)"""


@pytest.mark.skipif(not (IS_COMPLETE or has_theme()), reason="Needs a theme, or all views.")
@pytest.mark.exhaustive
@pytest.mark.timeout(900)
def test_controls_are_usable(visitor, pages, subtests, monkeypatch):
    monkeypatch.setattr(list_page, "PAGE", 6)
    page = visitor.open(pages["log"])

    for name in pages if IS_COMPLETE else SAMPLE:
        with subtests.test(name):
            page.goto(pages[name])
            assert page.eval_on_selector_all(CONTROLS, CLIPPED_OR_COVERED) == []
            for caption in page.locator("#pgjobs caption").all():
                assert caption.evaluate("one => getComputedStyle(one).captionSide") == "top"
            if name == "list attempts":
                assert page.get_by_text("shown, newest first").count() == 1
            if apps.is_installed("jazzmin"):
                assert page.locator("#jazzy-sidebar").is_visible()
