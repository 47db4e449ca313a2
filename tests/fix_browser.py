"""Browser fixtures: a headless Chromium that looks at the admin over HTTP.

Each page is served under a strict Content Security Policy. An error in its console fails the test.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import pytest
from axe_playwright_python.sync_playwright import Axe
from django.apps import apps
from django.conf import settings
from django.contrib.auth.models import User
from django.db import connections
from django.test import Client
from playwright.sync_api import Browser, BrowserContext, Page, expect, sync_playwright

from tests.programs import require_program

#: Findings in Django's own markup: a search field labeled by an image, links without underlines.
NOT_OURS = [["#searchbar"], [".breadcrumbs"]]

#: Milliseconds. Playwright's assertions wait 5 seconds by default, too little on a busy machine.
TIMEOUT = 90_000
expect.set_options(timeout=TIMEOUT)


@dataclass
class Visitor:
    """Opens pages of the test's site in a browser, as one of its users."""

    browser: Browser
    site: str
    contexts: list[BrowserContext] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)

    def open(
        self,
        path: str,
        user: User | None = None,
        *,
        width: int = 1280,
        dark: bool = False,
        scripts: bool = True,
    ) -> Page:
        """Return the page at ``path``, in a session of its own.

        Args:
            path: starts with a slash.
            user: who is logged in; a new superuser if None.
            width: of the window; 390 is a phone's.
            dark: whether the reader prefers dark pages.
            scripts: whether JavaScript runs.
        """
        context = self.browser.new_context(
            base_url=self.site,
            viewport={"width": width, "height": 900},
            color_scheme="dark" if dark else "light",
            java_script_enabled=scripts,
        )
        context.set_default_timeout(TIMEOUT)
        self.contexts.append(context)
        context.add_cookies([self._session_of(user or _superuser())])
        page = context.new_page()
        page.on("pageerror", lambda error: self.errors.append(str(error)))
        page.on("console", self._note)
        page.goto(path)
        return page

    def close(self) -> None:
        """Close what was opened."""
        for context in self.contexts:
            context.close()

    def _session_of(self, user: User) -> Any:
        client = Client()
        client.force_login(user)
        name = settings.SESSION_COOKIE_NAME
        return {"name": name, "value": client.cookies[name].value, "url": self.site}

    def _note(self, message: Any) -> None:
        # Browsers ask each site for an icon, also one that has none.
        if message.type == "error" and not message.location["url"].endswith("/favicon.ico"):
            self.errors.append(message.text)


@pytest.fixture(scope="module")
def chromium() -> Iterator[Browser]:
    """Run Chromium. Where there is none the test is skipped, but not in CI."""
    program = require_program("chromium", "chromium-browser", "google-chrome")
    with pytest.MonkeyPatch.context() as patch, sync_playwright() as playwright:
        # Playwright runs an event loop in this thread, where Django expects no queries.
        patch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "1")
        browser = playwright.chromium.launch(
            executable_path=program,
            args=["--no-sandbox", "--disable-dev-shm-usage", "--disable-gpu"],
        )
        yield browser
        browser.close()
        # Under a running loop, Django has other connections, which nothing could close afterward.
        connections.close_all()


@pytest.fixture
def visitor(chromium: Browser, tables: None, live_server: Any) -> Iterator[Visitor]:
    """Return a visitor of the site, which is served by threads of this process."""
    visitor = Visitor(chromium, live_server.url)
    yield visitor
    visitor.close()
    assert visitor.errors == []


def check_accessibility(page: Page) -> None:
    """Assert that axe-core finds nothing.

    Raises:
        AssertionError: with its findings.
    """
    # Markup that a theme adds around our pages is not ours to check.
    ours = "#pgjobs" if has_theme() else "html"
    # To preload imported style sheets, axe-core would itself break the policy with inline ones.
    options = {"resultTypes": ["violations"], "preload": False}
    found = Axe().run(page, context={"include": [[ours]], "exclude": NOT_OURS}, options=options)
    assert found.violations_count == 0, found.generate_report()


def has_theme() -> bool:
    """Return whether the admin has another theme than Django's."""
    return any(map(apps.is_installed, ("unfold", "grappelli", "jazzmin")))


def has_overflow(page: Page) -> bool:
    """Return whether the page is wider than its window."""
    return bool(page.evaluate("document.documentElement.scrollWidth > innerWidth"))


def _superuser() -> User:
    return User.objects.create_superuser(f"visitor {User.objects.count()}")
