"""What an attempt passes on of the output that its handler writes."""

from __future__ import annotations

import pytest

from django_pgjobs.handler.output import MAX_OUTPUT, START, Output, Section


class Sink(list):
    is_up = True

    def add(self, output, section, text):
        self.append((section, len(text)))

    def flush(self):
        return self.is_up


@pytest.fixture
def sink():
    return Sink()


@pytest.fixture
def output(sink):
    return Output(sink, (1, 1), 1)


def test_each_section_and_the_whole_attempt_are_bounded(sink, output):
    for step in (1, 1, 1, 2, 3):
        output.write(Section(step), "x" * MAX_OUTPUT)

    assert sink == [(Section(1), MAX_OUTPUT), (Section(1), 1), (Section(2), MAX_OUTPUT - 1)]


def test_only_the_sections_between_steps_are_closed_and_each_once(sink, output):
    for section in (START, Section(1, in_step=True), Section(1)):
        output.write(section, "a")
    sink.clear()

    output.close_sections(except_after_step=1)
    assert sink == [(Section(0, is_closed=True), 0)]
    output.close_sections()
    assert sink[1:] == [(Section(1, is_closed=True), 0)]


def test_discarding_again_sends_nothing(sink, output):
    output.discard(START)
    output.discard(START)

    assert sink == [(Section(is_discard=True), 0)]


def test_a_flush_fails_while_any_text_is_not_stored(sink, output):
    output.write(START, "a")
    assert output.flush()
    sink.is_up = False
    assert output.flush()

    output.write(START, "b")

    assert [output.flush(), output.flush()] == [False, False]
