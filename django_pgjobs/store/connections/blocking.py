"""Run a rare query for a property, which async code can't await."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from django.core.exceptions import SynchronousOnlyOperation
from django.db import connections

T = TypeVar("T")


def read_outside_event_loop(read: Callable[[], T]) -> T:
    """Call ``read``. In an event loop, call it in another thread, and block until it returns."""
    try:
        return read()
    except SynchronousOnlyOperation:
        with ThreadPoolExecutor(max_workers=1) as thread:
            return thread.submit(_read_and_disconnect, read).result()


def _read_and_disconnect(read: Callable[[], T]) -> T:
    try:
        return read()
    finally:
        connections.close_all()
