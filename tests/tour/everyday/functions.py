"""Ordinary code that needs only Django. No function knows whether it runs in a job."""

from __future__ import annotations

import asyncio
import decimal
import signal
from contextvars import ContextVar
from datetime import UTC, datetime
from uuid import uuid4

from django.core.cache import cache, caches
from django.core.files.storage import default_storage
from django.db import connection
from django.template import engines
from django.templatetags.static import static
from django.urls import get_script_prefix, get_urlconf, reverse, set_script_prefix, set_urlconf
from django.utils import timezone, translation

user = ContextVar("user", default=None)

region = ContextVar("region", default=None)
region.set("eu")


def link():
    return reverse("order", args=[7])


async def link_in_coroutine():
    return link()


def file_urls():
    return [static("logo.png"), default_storage.url("photo.png")]


def email_text():
    text = "{% url 'order' 7 %} {{ total|floatformat:'2g' }} {{ placed_at }}"
    values = {"total": 1234.5, "placed_at": datetime(2027, 3, 1, 12, tzinfo=UTC)}
    return engines["django"].from_string(text).render(values)


def tax():
    return str((decimal.Decimal("2.50") * 5 / 100).quantize(decimal.Decimal("0.01")))


def query():
    with connection.cursor() as cursor:
        cursor.execute("SELECT current_setting('TimeZone'), %s::int", [7])
        return cursor.fetchone()


def reads_own_value(backend):
    key = uuid4().hex
    backend.set(key, key)
    return backend.get(key) == key


def redis_cache():
    return reads_own_value(cache)


def local_cache():
    return reads_own_value(caches["local"])


async def redis_cache_in_coroutine():
    key = uuid4().hex
    await cache.aset(key, key)
    values = [cache.get(key), await cache.aget(key), await asyncio.to_thread(cache.get, key)]
    return [value == key for value in values]


def state():
    """Read everything that ``change_state`` changes."""
    return [
        translation.get_language(),
        timezone.get_current_timezone_name(),
        get_urlconf(),
        get_script_prefix(),
        user.get(),
        decimal.getcontext().prec,
        [caches[alias].key_prefix for alias in caches],
    ]


def variable_from_startup():
    return region.get()


def signal_handler():
    signal.signal(signal.SIGUSR2, signal.signal(signal.SIGUSR2, signal.SIG_IGN))


def change_state():
    """Change what a careless job might, and restore nothing."""
    translation.activate("de")
    timezone.activate("Asia/Tokyo")
    set_urlconf("elsewhere")
    set_script_prefix("/elsewhere")
    user.set("ann")
    decimal.getcontext().prec = 3
    for alias in caches:
        caches[alias].key_prefix = "ann"


FUNCTIONS = [
    link,
    link_in_coroutine,
    file_urls,
    email_text,
    tax,
    query,
    redis_cache,
    local_cache,
    redis_cache_in_coroutine,
    state,
    variable_from_startup,
    signal_handler,
]
