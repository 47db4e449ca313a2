-- has_citus: find out whether the database has the Citus extension.
--
-- Returns `has_citus`.
SELECT EXISTS (SELECT FROM pg_extension WHERE extname = 'citus') AS has_citus
