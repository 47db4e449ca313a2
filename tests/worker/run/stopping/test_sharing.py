"""The search for shared resources avoids what is unsafe to read."""

from __future__ import annotations

import _asyncio
import json
from concurrent.futures import Future

import pytest

from django_pgjobs.worker.run.stopping.sharing import _Search


@pytest.mark.exhaustive
def test_the_search_does_not_enter_the_c_module_of_asyncio(monkeypatch):
    hidden, shared = Future(), Future()
    monkeypatch.setattr(json, "result", shared, raising=False)
    monkeypatch.setattr(_asyncio, "result", hidden, raising=False)

    found = list(_Search().run())

    assert shared in found
    assert hidden not in found
