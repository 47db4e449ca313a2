"""Follow the tutorial as its reader does, and see what it promises."""

from __future__ import annotations

import re

import pytest

from tests.docs.tutorial import TUTORIAL, TutorialReader

from .blocks import blocks_of

pytestmark = pytest.mark.slow


@pytest.fixture
def reader(tmp_path):
    reader = TutorialReader(tmp_path)
    with reader.running:
        yield reader


def test_the_tutorial_does_what_it_says(reader):
    for block in blocks_of(TUTORIAL):
        reader.follow(block)

    assert reader.ordered == 3
    assert "The mail server is unavailable." in reader.output()
    assert re.search(r"job failed: .* attempt=1/25 ", reader.output())
