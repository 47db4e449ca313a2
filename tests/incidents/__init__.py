"""Incidents played with real processes, from the first symptom to the recovery email."""
