"""Send an alert when a problem begins, gets worse and ends, without Prometheus."""
