"""Celery's own integration tests, unedited, on our transport: ``make celery-suite``."""
