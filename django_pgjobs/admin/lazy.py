"""``admin.views``, imported when it is first used.

Every process imports the ModelAdmins at startup, and most also load their URLs and run their
checks. Few show a page of ours, and the pages import half of the package. So the ModelAdmins reach
them through ``views``, and only while they handle a request. ``tests/test_apps.py`` checks that.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..utils.deferred import DeferredModule

if TYPE_CHECKING:
    from . import views
else:
    views = DeferredModule("django_pgjobs.admin.views")

__all__ = ["views"]
