"""The values of ``PGJOBS`` that the generated suites start from.

They are the recommended ones, unless ``PGJOBS_SETTINGS=original`` asks for none.
"""

from __future__ import annotations

import os

from tools.recommended import RECOMMENDED

VARIABLE = "PGJOBS_SETTINGS"

#: The environment for an older revision, which refuses the settings that it lacks.
ORIGINAL = {VARIABLE: "original"}


def base_settings():
    return {"recommended": RECOMMENDED, "original": {}}[os.environ.get(VARIABLE, "recommended")]
