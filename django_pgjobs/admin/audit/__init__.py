"""Admin pages for the audit log."""
