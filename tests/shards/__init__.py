"""Tests of deployments with several databases."""
