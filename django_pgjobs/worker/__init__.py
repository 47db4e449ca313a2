"""The worker process, which runs jobs.

``claim`` takes jobs, ``pools`` gives each a slot, ``run`` calls its handler, and ``finish``
records the outcome. ``stages`` has what the features add to claiming and finishing.
"""

from __future__ import annotations

from ..utils.deferred import import_deferred_modules

import_deferred_modules()
