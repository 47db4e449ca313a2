"""A worker notices what gevent or eventlet has patched."""

from __future__ import annotations

import sys
from types import SimpleNamespace

import pytest

from django_pgjobs.worker import monkey_patches


@pytest.mark.parametrize(
    ("patcher", "function"),
    [("gevent.monkey", "is_module_patched"), ("eventlet.patcher", "is_monkey_patched")],
)
@pytest.mark.parametrize("module", ["thread", "threading", "time", "socket", "select", "ssl"])
def test_only_patches_of_threads_and_waits_matter(monkeypatch, caplog, patcher, function, module):
    library = SimpleNamespace(**{function: lambda name: name == module})
    monkeypatch.setitem(sys.modules, patcher, library)

    monkey_patches.warn_of_patches()

    assert monkey_patches.is_patched() is (patcher in caplog.text) is (module != "ssl")
    assert monkey_patches.has_green_threads() is module.startswith("thread")
    assert monkey_patches.explain_broken_threads() is None
