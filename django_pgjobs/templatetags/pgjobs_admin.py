"""Template library of the admin pages, where the admin is installed."""

from __future__ import annotations

from django.apps import apps

# Django imports every module here for a site's first template, also if the site has no admin.
if apps.is_installed("django.contrib.admin"):
    from ..admin.common.tags import register

    __all__ = ["register"]
