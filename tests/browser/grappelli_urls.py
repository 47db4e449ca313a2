"""The URLs of the test project, with those that Grappelli needs."""

from __future__ import annotations

from django.urls import include, path

from tests import urls

urlpatterns = [*urls.urlpatterns, path("grappelli/", include("grappelli.urls"))]
