"""The lease follows the heartbeat only while the project hasn't set it."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest
from django.core.exceptions import ImproperlyConfigured

from django_pgjobs.conf import PgJobsSettings

SECOND = timedelta(seconds=1)


def test_a_copy_of_the_settings_derives_the_lease_again():
    slow = replace(PgJobsSettings(), heartbeat_interval=60 * SECOND)
    fast = replace(slow, heartbeat_interval=SECOND)

    assert (slow.lease_duration, fast.lease_duration) == (180 * SECOND, 45 * SECOND)


def test_a_lease_that_is_set_to_the_default_value_is_not_derived():
    with pytest.raises(ImproperlyConfigured, match="HEARTBEAT_INTERVAL"):
        PgJobsSettings(lease_duration=45 * SECOND, heartbeat_interval=30 * SECOND)
