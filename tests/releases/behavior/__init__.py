"""Run a release's own behavioral tests against today's package."""
