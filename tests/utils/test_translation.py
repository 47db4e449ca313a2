"""Our translations leave a site's own words alone, and a site's still apply to our pages."""

from __future__ import annotations

import sys

import pytest
from babel.messages.catalog import Catalog
from babel.messages.mofile import write_mo
from django.template import engines
from django.utils import translation

from django_pgjobs import get_job
from django_pgjobs.utils.translation import gettext, gettext_lazy, ngettext
from django_pgjobs.views import progress_url
from tests import factories
from tests.admin.conftest import url

JOBS = ("%(count)s job", "%(count)s jobs")
COUNTED = (
    "{% blocktranslate count count=2 %}{{ count }} job{% plural %}{{ count }} jobs"
    "{% endblocktranslate %}"
)


@pytest.fixture
def add_catalog(settings, tmp_path, monkeypatch):
    """Give the site a catalog, in ``LOCALE_PATHS`` or in an app that follows ours."""

    def add(language, entries, *, in_app=False, context=None):
        catalog = Catalog(locale=language, charset="utf-8")
        for english, translated in entries.items():
            catalog.add(english, translated, context=context)
        folder = tmp_path / "own_shop" / "locale"
        (folder / language / "LC_MESSAGES").mkdir(parents=True)
        with (folder / language / "LC_MESSAGES" / "django.mo").open("wb") as file:
            write_mo(file, catalog)
        if in_app:
            monkeypatch.syspath_prepend(tmp_path)
            settings.INSTALLED_APPS = [*settings.INSTALLED_APPS, "own_shop"]
        else:
            settings.LOCALE_PATHS = [folder]

    yield add
    sys.modules.pop("own_shop", None)


def render(library, source, **context):
    return engines["django"].from_string(f"{{% load {library} %}}{source}").render(context)


def read_ours(word):
    """Return the translations that our code and our templates get."""
    in_template = render("pgjobs_i18n", f'{{% translate "{word}" %}}')
    return {gettext(word), str(gettext_lazy(word)), in_template}


def test_a_later_app_keeps_its_words_and_we_keep_ours(add_catalog):
    add_catalog("de", {"Cancelled": "Storniert", JOBS: ("Stelle", "Stellen")}, in_app=True)

    with translation.override("de"):
        assert translation.gettext("Cancelled") == "Storniert"
        assert render("i18n", COUNTED) == "Stellen"
        assert read_ours("Cancelled") == {"Abgebrochen"}
        assert render("pgjobs_i18n", COUNTED) == "2 Jobs"
        assert ngettext(*JOBS, 2) == "%(count)s Jobs"


@pytest.mark.parametrize("language", ["de", "fr"])
@pytest.mark.parametrize("context", [None, "pgjobs"])
@pytest.mark.parametrize("word", ["Stop", "Cancelled"])
def test_a_sites_translation_of_our_string_applies(add_catalog, language, context, word):
    forms = {"de": ("one", "many"), "fr": ("one", "millions", "many")}[language]
    add_catalog(language, {"Cancelled": word, JOBS: forms}, context=context)

    with translation.override(language):
        assert read_ours("Cancelled") == {word}
        assert render("pgjobs_i18n", COUNTED) == ngettext(*JOBS, 2) == "many"


def test_a_later_app_translates_us_into_another_language(add_catalog):
    add_catalog("fr", {"Cancelled": "Annulé"}, in_app=True)

    with translation.override("fr"):
        assert read_ours("Cancelled") == {"Annulé"}


@pytest.mark.parametrize(
    ("language", "word"), [("de-at", "Abgebrochen"), ("fr", "Abgebrochen"), ("en", "Cancelled")]
)
def test_languages_fall_back_as_in_django(settings, language, word):
    settings.LANGUAGE_CODE = "de"

    with translation.override(language):
        assert read_ours("Cancelled") == {word}


def test_a_sites_copy_of_the_progress_template_stays_translated(db, client, settings, tmp_path):
    (tmp_path / "pgjobs").mkdir()
    (tmp_path / "pgjobs" / "progress.html").write_text(
        '{% load i18n %}<b>{% translate "Waiting" %}</b>{% translate progress.state %}'
    )
    settings.TEMPLATES = [{**settings.TEMPLATES[0], "DIRS": [tmp_path]}]
    settings.LANGUAGE_CODE = "de"
    job = get_job(factories.pending_job().pk)

    with translation.override("de"):
        expected = f"<b>{gettext('Waiting')}</b>"
        assert expected in render("pgjobs", "{% job_progress job %}", job=job)
        assert expected in client.get(progress_url(job)).text
    assert "Waiting" not in expected


@pytest.mark.parametrize("is_only_engine", [False, True])
@pytest.mark.parametrize("backend", ["django.DjangoTemplates", "jinja2.Jinja2"])
def test_a_sites_progress_template_may_be_in_an_engine_without_our_files(
    db, client, settings, tmp_path, *, backend, is_only_engine
):
    pytest.importorskip(backend.partition(".")[0])
    (tmp_path / "pgjobs").mkdir()
    (tmp_path / "pgjobs" / "progress.html").write_text("<b>{{ progress.state }}</b>")
    own = {"BACKEND": f"django.template.backends.{backend}", "NAME": "own", "DIRS": [tmp_path]}
    settings.TEMPLATES = [own] if is_only_engine else [own, *settings.TEMPLATES]

    response = client.get(progress_url(factories.pending_job().pk))

    assert response.text == "<b>waiting</b>"


def test_an_engine_without_a_progress_template_is_skipped(db, client, settings):
    empty = {"BACKEND": "django.template.backends.django.DjangoTemplates", "NAME": "empty"}
    settings.TEMPLATES = [empty, *settings.TEMPLATES]

    response = client.get(progress_url(factories.pending_job().pk))

    assert 'class="pgjobs-progress"' in response.text


@pytest.mark.parametrize(
    ("language", "entries", "label"),
    [
        ("en", {}, "Block jobs…"),
        ("de", {}, "Blockieren …"),
        ("fr", {}, "Block jobs…"),
        ("fr", {"Block jobs…": "Bloquer…"}, "Bloquer…"),
    ],
)
def test_a_breaker_offers_to_block_jobs_in_the_sites_words(
    add_catalog, admin_client, language, entries, label
):
    add_catalog(language, entries)
    breaker = factories.BreakerFactory()

    with translation.override(language):
        page = admin_client.get(url("breaker", "change", breaker.pk)).text

    assert f">{label}</a>" in page
    assert f'aria-label="{label} ' in page
