"""A seed gives the same examples, whatever else has run in the process."""

from __future__ import annotations

from importlib import import_module

from hypothesis import given, seed, settings
from hypothesis import strategies as st


def draw_numbers():
    drawn = []

    @seed(1)
    @settings(database=None)
    @given(st.lists(st.integers(7_000_000, 8_000_000), min_size=5, max_size=5))
    def draw(numbers):
        drawn.extend(numbers)

    draw()
    return drawn


def test_importing_a_module_does_not_change_the_examples(tmp_path, monkeypatch):
    before = draw_numbers()
    (tmp_path / "module_with_a_literal.py").write_text("LIMIT = 7_654_321\n")
    monkeypatch.syspath_prepend(tmp_path)
    import_module("module_with_a_literal")

    assert draw_numbers() == before
