"""Ordinary code that uses the tour's packages, for ``comparison.py``."""

from __future__ import annotations

import asyncio
from itertools import count

import reversion
import structlog
from asgiref.sync import sync_to_async
from constance import config
from django.core.cache import caches
from reversion.models import Version

from .models import Category, Order

_numbers = count(1)


def setting():
    return config.TITLE


def translated_field():
    return Category(name_en="Books", name_de="Bücher").name


def tracked_change():
    with reversion.create_revision():
        order = Order.objects.create(title="New")
    return [order.history.count(), Version.objects.get_for_object(order).count()]


def log_fields():
    fields = structlog.contextvars.get_contextvars()
    structlog.contextvars.bind_contextvars(user="ann")
    return fields


async def memcached_replies():
    """Jobs that shared this backend would use its one socket from several threads at once."""
    backend = caches["memcached"]
    number = next(_numbers)
    key = f"counter-{number}"
    backend.set(key, number)
    replies = []
    for _ in range(5):
        replies.append(await sync_to_async(backend.incr, thread_sensitive=False)(key, 0))
        replies.append(backend.incr(key, 0))
        await asyncio.sleep(0)
    backend.close()
    return [reply == number for reply in replies]


FUNCTIONS = [setting, translated_field, tracked_change, log_fields, memcached_replies]
