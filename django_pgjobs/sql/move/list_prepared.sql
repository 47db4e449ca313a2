-- list_prepared: list the prepared transactions of this database whose names start with a prefix.
--
-- prefix  text
--
-- Returns `gid` of each.
SELECT prepared.gid
FROM pg_prepared_xacts AS prepared
WHERE prepared.database = current_database()
    AND starts_with(prepared.gid, %(prefix)s::text)
