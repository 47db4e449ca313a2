"""A project's tests can send our signals to their own receivers."""

from __future__ import annotations

import pytest

from django_pgjobs import signals


@pytest.mark.parametrize("signal", [signals.job_started, signals.job_finished])
@pytest.mark.parametrize("sender", [None, "test"])
def test_a_signal_can_be_sent_with_any_sender(signal, sender):
    def receiver(sender, **kwargs):
        return "received"

    signal.connect(receiver)
    try:
        assert (receiver, "received") in signal.send_robust(sender=sender)
    finally:
        signal.disconnect(receiver)
