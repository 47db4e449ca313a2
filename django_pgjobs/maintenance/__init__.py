"""The maintenance process: one small service in each file, run by ``maintainer``.

Unlike ``worker``, it needs only a job's row, and never runs the job's code.
"""

from __future__ import annotations

from ..utils.deferred import import_deferred_modules

import_deferred_modules()
