"""The URLs of the progress bars and live output. Include them in the project's URLconf."""

from __future__ import annotations

from django.urls import path

from . import views

app_name = "pgjobs"

urlpatterns = [
    path("progress/<str:token>/", views.progress, name="progress"),
    path("output/<str:token>/", views.output, name="output"),
]
