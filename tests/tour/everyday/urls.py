from __future__ import annotations

from django.http import HttpResponse
from django.urls import path

urlpatterns = [path("orders/<int:pk>/", lambda request, pk: HttpResponse(), name="order")]
