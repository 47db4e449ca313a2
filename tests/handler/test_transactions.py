"""The transaction of an atomic job or step knows whether it has committed."""

from __future__ import annotations

import pytest
from django.db import transaction

from django_pgjobs import JobContext
from django_pgjobs.handler.transactions import HandlerTransaction


def test_a_commit_is_noticed_although_an_earlier_hook_raises(tables, monkeypatch):
    enter = transaction.Atomic.__enter__

    def invalidate():
        raise ConnectionError

    def enter_like_cacheops(self):
        enter(self)
        transaction.on_commit(invalidate)

    own = HandlerTransaction(JobContext(id=1, name="n"))
    with monkeypatch.context() as patch:
        patch.setattr(transaction.Atomic, "__enter__", enter_like_cacheops)
        with pytest.raises(ConnectionError), own.open():
            pass

    assert own.is_committed
