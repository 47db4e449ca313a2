"""URLs of the ordinary site."""

from __future__ import annotations

from django.urls import include, path

urlpatterns = [path("jobs/", include("django_pgjobs.urls"))]
