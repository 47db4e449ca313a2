"""The test app. Its jobs and models stand in for a project's."""
