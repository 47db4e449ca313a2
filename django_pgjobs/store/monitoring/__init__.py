"""Statements for health checks, metrics and admin pages."""
