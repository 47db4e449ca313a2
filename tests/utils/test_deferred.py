"""The placeholder of a deferred module. tests/test_apps.py checks what is deferred."""

from __future__ import annotations

import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import django_pgjobs
from django_pgjobs.utils.deferred import DeferredModule

NAME = "a_deferred_module"


@pytest.fixture
def write_module(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    yield (tmp_path / f"{NAME}.py").write_text
    sys.modules.pop(NAME, None)


def test_the_first_use_imports_the_module_and_later_ones_see_its_changes(write_module):
    write_module("value = 1")
    module = DeferredModule(NAME)
    assert NAME not in sys.modules

    assert module.value == 1

    sys.modules[NAME].value = 2
    assert module.value == 2
    with pytest.raises(AttributeError, match=NAME):
        _ = module.other


def test_an_import_that_has_failed_is_tried_again(write_module):
    write_module("value = 1; raise TimeoutError")
    module = DeferredModule(NAME)
    with pytest.raises(TimeoutError):
        _ = module.value

    write_module("value = 2")

    assert module.value == 2


#: The import of the next test's module and the second thread meet here.
halfway = threading.Barrier(2)


def test_another_thread_waits_for_the_end_of_the_import(write_module):
    write_module(f"from {__name__} import halfway; value = 1; halfway.wait(); value = 2")
    module = DeferredModule(NAME)

    with ThreadPoolExecutor() as executor:
        first = executor.submit(lambda: module.value)
        halfway.wait()

        assert (module.value, first.result()) == (2, 2)


def test_deferred_public_names_are_listed_and_others_are_missing():
    assert set(django_pgjobs.__all__) <= set(dir(django_pgjobs))
    assert not hasattr(django_pgjobs, "get_a_job")
