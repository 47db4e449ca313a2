from __future__ import annotations

import pytest

from tests.incidents.on_call import PGJOBS, OnCall
from tests.incidents.site import migrated_site


@pytest.fixture
def site(tmp_path):
    with migrated_site(tmp_path, dict(PGJOBS)) as site:
        yield site


@pytest.fixture
def on_call(site):
    return OnCall(site)
