"""The Datadog recipe, with the real tracer and a stand-in for its agent."""
