"""The template library for the admin pages. It is empty if the admin is not installed."""

from __future__ import annotations

from django.apps import apps
from django.utils.functional import SimpleLazyObject

# Django imports every module in this package, even in a project that has no admin.
if apps.is_installed("django.contrib.admin"):
    from ..admin.lazy import views

    # Django doesn't look into the library until a template loads it.
    register = SimpleLazyObject(lambda: views.tags.register)
