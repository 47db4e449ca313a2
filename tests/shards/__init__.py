"""Tests of sites with several databases."""
