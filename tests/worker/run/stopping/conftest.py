"""Keep other tests' garbage out of the threads that these tests interrupt."""

from __future__ import annotations

import gc

import pytest


@pytest.fixture(autouse=True)
def no_automatic_collection():
    """Python discards an exception that arrives in a finalizer.

    A ``Deadline`` raises it again, but most of these tests send an ``Interrupt`` without one.
    """
    gc.disable()
    yield
    gc.enable()
