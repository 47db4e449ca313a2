"""Run a job in the language that was active when it was enqueued."""

from __future__ import annotations

from django.conf import settings
from django.utils import translation

from ...schema.job_meta import LANGUAGE, read_meta_entry


def current_language() -> str | None:
    """Return the active language, or None for the default one, which needs no activation."""
    language = translation.get_language() if settings.USE_I18N else None
    return None if language == settings.LANGUAGE_CODE else language


def activate_language(meta: str | None) -> None:
    """Activate the language in a job's JSON meta for the current context."""
    if meta is not None and (language := read_meta_entry(meta, LANGUAGE)) is not None:
        translation.activate(language)
