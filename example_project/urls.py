"""The example project's root URLconf."""

from __future__ import annotations

from django.contrib import admin
from django.urls import include, path

urlpatterns = [
    path("admin/", admin.site.urls),
    path("jobs/", include("django_pgjobs.urls")),
    path("", include("example_project.shop.urls")),
]
