"""Loading migrations while another thread does."""

from __future__ import annotations

from importlib import reload
from threading import Barrier, BrokenBarrierError

from django_pgjobs.store.migrations import ThreadSafeLoader


def test_two_threads_never_reload_a_package_at_once(background, monkeypatch):
    ThreadSafeLoader(None)
    both, met = Barrier(2, timeout=0.3), []

    def meet_and_reload(module):
        try:
            met.append(both.wait())
        except BrokenBarrierError:
            reload(module)

    monkeypatch.setattr("django.db.migrations.loader.reload", meet_and_reload)

    loaders = [background(ThreadSafeLoader, None) for _ in range(2)]

    assert all(one.result().graph.leaf_nodes("django_pgjobs") for one in loaders)
    assert both.broken
    assert met == []
