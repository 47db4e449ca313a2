"""Statements for operator actions."""
