"""When Django renames something private, a worker warns, or doesn't depend on the name."""

from __future__ import annotations

import threading
from contextvars import Context
from functools import partial

import pytest
from django.core.cache.backends.redis import RedisCacheClient
from django.db import DataError, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import Atomic, atomic, on_commit
from django.db.utils import DatabaseErrorWrapper
from django.utils import timezone, translation

from django_pgjobs.adapters.django import ASSUMPTIONS, LOCALES, REDIS_POOLS
from django_pgjobs.handler.locales import describe_locale
from django_pgjobs.schema.job_meta import ACTIVE_ZONE, LANGUAGE
from django_pgjobs.store.connections.outages import find_failed_connection
from django_pgjobs.testing import run_jobs
from django_pgjobs.worker.startup_checks import StartupChecks
from tests.worker.options import worker_options

pytestmark = pytest.mark.quick


@pytest.fixture
def start(probe_again, caplog):
    """Return a function that checks a worker, and returns its warnings about internals."""

    def start():
        probe_again(*ASSUMPTIONS)
        options = worker_options()
        StartupChecks(worker_id="w", options=options, maintains=False, sends_alerts=False).run([])
        return [message for message in caplog.messages if "internals of Django" in message]

    return start


def test_the_installed_version_is_as_assumed(start):
    assert start() == []


@pytest.mark.parametrize(
    ("kind", "name"),
    [
        (BaseDatabaseWrapper, "close_at"),
        (BaseDatabaseWrapper, "run_on_commit"),
        (Atomic, "_from_testcase"),
    ],
)
def test_a_lost_attribute_gets_a_warning(start, monkeypatch, kind, name):
    connections.all()
    initialize = kind.__init__

    def initialize_without(instance, *args, **kwargs):
        initialize(instance, *args, **kwargs)
        delattr(instance, name)

    with monkeypatch.context() as patch:
        patch.setattr(kind, "__init__", initialize_without)
        (warning,) = start()

    assert name in warning


def test_so_do_errors_that_lose_their_connection(start, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(BaseDatabaseWrapper, "wrap_database_errors", DatabaseErrorWrapper(None))
        (warning,) = start()

    assert "outage" in warning


def test_the_connection_of_an_error_is_found_under_any_name():
    connection = connections.create_connection("default")
    errors = connection.wrap_database_errors
    with pytest.raises(DataError) as raised, errors:
        raise connection.Database.DataError
    errors.renamed = errors.wrapper
    errors.wrapper = None

    assert find_failed_connection(raised.value) is connection


def test_a_commit_hook_is_found_in_any_local_variable(db, declare, monkeypatch):
    method = BaseDatabaseWrapper.run_and_clear_commit_hooks
    names = tuple(f"{name}_2" for name in method.__code__.co_varnames)
    monkeypatch.setattr(method, "__code__", method.__code__.replace(co_varnames=names))
    pages = []

    @declare(unique_by="feed")
    def fetch(*, feed, page):
        pages.append(page)
        if page < 3:
            with atomic():
                on_commit(partial(fetch.enqueue, feed=feed, page=page + 1))

    fetch.enqueue(feed=1, page=1)
    run_jobs()

    assert pages == [1, 2, 3]


def test_redis_pools_are_shared_only_while_django_keeps_them(probe_again, monkeypatch, caplog):
    probe_again(REDIS_POOLS)
    assert REDIS_POOLS.holds

    monkeypatch.setattr(RedisCacheClient, "__init__", lambda client, servers: None)
    probe_again(REDIS_POOLS)

    assert not REDIS_POOLS.holds
    assert "reconnects to Redis" in caplog.text


@pytest.mark.parametrize("has_changed", [False, True])
def test_a_locale_is_found_wherever_django_keeps_it(probe_again, monkeypatch, caplog, has_changed):
    def describe_before_and_after():
        before = describe_locale()
        with translation.override("fr"), timezone.override("Asia/Tokyo"):
            return before, describe_locale()

    probe_again(LOCALES)
    if has_changed:
        monkeypatch.setattr(timezone, "_active", threading.local())

    before, after = Context().run(describe_before_and_after)

    assert (before, after) == ({}, {LANGUAGE: "fr", ACTIVE_ZONE: "Asia/Tokyo"})
    assert len(caplog.messages) == has_changed


def test_a_language_and_a_zone_are_found_without_each_other():
    def describe_each():
        with translation.override("fr"):
            language = describe_locale()
        with timezone.override("Asia/Tokyo"):
            zone = describe_locale()
        return language, zone, describe_locale()

    assert Context().run(describe_each) == ({LANGUAGE: "fr"}, {ACTIVE_ZONE: "Asia/Tokyo"}, {})
