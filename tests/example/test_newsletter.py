"""The shop streams a text to a browser, through 429s, a reload and a killed worker."""

from __future__ import annotations

from threading import Event

import psycopg
import pytest
from playwright.sync_api import expect

from example_project.llm import TEXT, mock_llm
from example_project.processes import command, website
from tests.example.databases import database

__all__ = ["database"]

pytestmark = pytest.mark.exhaustive


def test_the_page_shows_the_text_once(chromium, database, monkeypatch):
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "example_project.settings")
    monkeypatch.setenv("DATABASE_URL", database)
    stops = {word: Event() for word in ("full", "Come", "<3")}

    def expect_text_before(word):
        expect(page.locator("[data-text]")).to_have_text(TEXT[: TEXT.index(word)])

    with command("migrate", "-v0") as migrate:
        assert migrate.wait() == 0
    with (
        psycopg.connect(database, autocommit=True) as connection,
        mock_llm(lambda word: word in stops and stops[word].wait()) as url,
        website() as site,
        chromium.new_page() as page,
    ):
        monkeypatch.setenv("SHOP_LLM_URL", url)
        connection.execute("INSERT INTO shop_merchant (slug, name, email) VALUES ('a', 'A', '')")
        page.goto(site)
        page.get_by_role("button", name="Draft a newsletter").click()
        with command("pgjobs_worker") as worker:
            expect_text_before("full")
            page.reload()
            stops["full"].set()
            expect_text_before("Come")
            expect(page.locator("pgjobs-output")).to_have_attribute("data-status", "running")
            worker.kill()
        stops["Come"].set()
        with command("pgjobs_worker"):
            expect_text_before("<3")
            stops["<3"].set()
            expect(page.get_by_text("Done")).to_be_visible()

        expect(page.locator("[data-text]")).to_have_text(TEXT)
        attempts = connection.execute("SELECT outcome::text FROM job_attempts").fetchall()
        assert {("snoozed",), ("lost",)} <= set(attempts)
