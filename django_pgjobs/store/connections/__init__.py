"""Database connections: sessions, timeouts, pipelining, parameter binding, outages and roles."""
