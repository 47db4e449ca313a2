"""Find the project's Celery app. A project that doesn't use Celery imports none of it here."""

from __future__ import annotations

import os
import sys
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Final

import django
from django.apps import apps
from django.conf import settings
from django.utils.module_loading import import_string

from ..conf import get_settings

TRANSPORT: Final = "django_pgjobs.celery:Transport"

#: The transport's name in a broker URL.
SCHEME: Final = "pgjobs"


def set_up_django() -> None:
    """Set up Django, unless that has begun. ``celery call`` and ``celery inspect`` don't."""
    if not (apps.ready or apps.loading):
        django.setup()


def add_scheme() -> None:
    """Let kombu accept ``pgjobs://`` as a broker URL, if the project uses Celery."""
    if sys.modules.get("kombu") is None:
        # A project that names its app or the URL may not have imported the app yet.
        is_configured = _is_url_configured() or get_settings().celery_app
        if not is_configured or not find_spec("kombu"):
            return
    import_module("kombu.transport").TRANSPORT_ALIASES[SCHEME] = TRANSPORT


def is_transport(value: Any) -> bool:
    """Return whether a value of ``broker_transport`` refers to our transport."""
    name = value if isinstance(value, str) else getattr(value, "__module__", "")
    return name == SCHEME or name.startswith("django_pgjobs.celery")


def uses_transport(app: Any) -> bool:
    """Return whether an app sends its tasks to the job tables."""
    if app.conf.broker_transport:
        return is_transport(app.conf.broker_transport)
    return _is_our_url(app.conf.broker_write_url)


def is_transport_in_settings() -> bool:
    """Return whether Django's settings name the transport, with or without a namespace."""
    names = ("CELERY_BROKER_TRANSPORT", "BROKER_TRANSPORT")
    return any(is_transport(getattr(settings, name, None)) for name in names)


def _is_url_configured() -> bool:
    names = ("CELERY_BROKER_URL", "CELERY_BROKER_WRITE_URL", "BROKER_URL")
    urls = (os.environ.get(name) or getattr(settings, name, None) for name in names)
    return any(map(_is_our_url, urls))


def _is_our_url(url: Any) -> bool:
    return str(url).startswith(f"{SCHEME}://")


def find_app() -> Any:
    """Return the Celery app whose tasks run as jobs, or None.

    ``PGJOBS["CELERY_APP"]`` counts even if it sends to a broker, because jobs may be left from
    before a switch, or come from processes that have already switched.
    """
    conf = get_settings()
    if conf.celery_app is not None:
        app = import_string(conf.celery_app)
        # With CELERY_QUEUES, the app may only carry jobs to its broker (see lane.py).
        is_only_for_lane = not uses_transport(app) and conf.celery_queues
        return None if is_only_for_lane else app
    app = _find_imported_app()
    if app is None and (is_transport_in_settings() or _is_url_configured()):
        # Where Celery's documentation puts the app.
        package = os.environ.get("DJANGO_SETTINGS_MODULE", "").partition(".")[0]
        if hasattr(sys.modules.get(package), "__path__") and find_spec(f"{package}.celery"):
            import_module(f"{package}.celery")
            return _find_imported_app()
    return app


def _find_imported_app() -> Any:
    if "celery.app.base" not in sys.modules:
        return None
    from .internals import list_apps  # noqa: PLC0415

    return next(filter(uses_transport, list_apps()), None)


def load_app() -> Any:
    """Like ``find_app``, and import the app's task modules."""
    if (app := find_app()) is not None:
        from .internals import import_tasks  # noqa: PLC0415

        add_scheme()
        import_tasks(app)
    return app
