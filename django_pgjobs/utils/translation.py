"""Translate the package's strings without changing the site's own translations.

Django merges all catalogs, so our German for "Share" would replace the site's. Our catalogs
therefore have their short strings under a context. A site may still translate them without it:
the first catalog that has a string decides, in Django's order.

A *catalog* is the gettext file of one app and language. A *context* is gettext's label that keeps
equal strings apart, as in ``pgettext()``.
"""

from __future__ import annotations

from functools import cache
from gettext import NullTranslations
from gettext import translation as read_catalog
from pathlib import Path
from typing import Any, Final

import django
from django.apps import apps
from django.conf import settings
from django.core.signals import setting_changed
from django.utils import translation
from django.utils.functional import lazy

CONTEXT: Final = "pgjobs"


def gettext(message: str) -> str:
    """Translate one of our strings."""
    if context := context_for(message):
        return translation.pgettext(context, message)
    return translation.gettext(message)  # noqa: TID251


def ngettext(singular: str, plural: str, number: int) -> str:
    """Translate one of our strings that depends on a number."""
    if context := context_for(singular):
        return translation.npgettext(context, singular, plural, number)
    return translation.ngettext(singular, plural, number)  # noqa: TID251


gettext_lazy: Final = lazy(gettext, str)


def context_for(message: str) -> str:
    """Return the context under which the active language has a string, or "" for none."""
    language = translation.get_language() if settings.USE_I18N else None
    if language is None:
        return ""
    for catalog in _list_catalogs(language):
        if catalog.pgettext(CONTEXT, message) or catalog.npgettext(CONTEXT, message, message, 1):
            return CONTEXT
        if catalog.gettext(message) or catalog.ngettext(message, message, 1):
            break
    return ""


class _EmptyFallback(NullTranslations):
    """Makes a catalog return "" for a missing entry.

    By default it would return the English string, which may also be the real translation.
    """

    def gettext(self, *_: Any, **__: Any) -> str:
        return ""

    ngettext = pgettext = npgettext = gettext


@cache
def _list_catalogs(language: str) -> list[NullTranslations]:
    """Return a language's catalogs by priority, followed by those of the site's default."""
    folders: list[Any] = [
        *settings.LOCALE_PATHS,
        *(Path(app.path) / "locale" for app in apps.get_app_configs()),
        Path(django.__file__).parent / "conf" / "locale",
    ]
    catalogs: list[NullTranslations] = []
    for code in dict.fromkeys([language, settings.LANGUAGE_CODE]):
        for folder in folders:
            try:
                catalog = read_catalog("django", folder, [translation.to_locale(code)])
            except FileNotFoundError:
                continue
            catalog.add_fallback(_EmptyFallback())
            catalogs.append(catalog)
    return catalogs


def _forget_catalogs(*, setting: str, **kwargs: Any) -> None:
    if setting in {"INSTALLED_APPS", "LANGUAGE_CODE", "LOCALE_PATHS"}:
        _list_catalogs.cache_clear()


setting_changed.connect(_forget_catalogs)
