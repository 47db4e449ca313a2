"""Jobs that leave things in their slot. Only workers import this module."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from functools import cache

from asgiref.sync import sync_to_async
from django.contrib.auth.models import Group
from playwright.sync_api import sync_playwright

from django_pgjobs import job


def query():
    return Group.objects.count()


def forget_to_stop():
    sync_playwright().start()


@cache
def get_playwright():
    return sync_playwright().start()


def use_cached():
    get_playwright().request.new_context().dispose()


def stop_cached():
    get_playwright().stop()


def query_under_loop():
    use_cached()
    query()


def query_in_threads():
    together = threading.Barrier(2, timeout=30)
    with ThreadPoolExecutor(2) as executor:
        list(executor.map(lambda _: (query(), together.wait()), range(2)))


def query_in_one_thread_after_another():
    for _ in range(3):
        with ThreadPoolExecutor(1) as executor:
            executor.submit(query).result()


@job(name="slots.threads", pool="threads")
def in_thread(*, function: str):
    globals()[function]()


@job(name="slots.processes", pool="processes")
def in_process(*, function: str):
    globals()[function]()


@job(name="slots.async")
async def in_loop(*, function: str):
    await sync_to_async(globals()[function])()
