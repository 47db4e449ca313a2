"""Language of a job: that of the request which enqueued it."""

from __future__ import annotations

import json

from django.conf import settings
from django.utils import translation


def current_language() -> str | None:
    """Return the active language; None for the project's own, which needs no activation."""
    language = translation.get_language() if settings.USE_I18N else None
    return None if language == settings.LANGUAGE_CODE else language


def activate_language(meta: str | None) -> None:
    """Activate the language in a job's meta, a JSON text, for the context that runs the job."""
    # Cheaper than decoding, and most jobs have none.
    if meta is None or '"language"' not in meta:
        return
    language = json.loads(meta).get("language")
    if language is not None:
        translation.activate(language)
