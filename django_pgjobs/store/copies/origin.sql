-- observe/inspect_origin_table: check that the table pgjobs_origin is complete, and what this role may do with it.
--
-- A restore creates the primary key only after it has loaded the row.
--
-- Returns `is_complete`, `may_read` and `may_write`.
-- Locks   nothing.
SELECT to_regclass('pgjobs_origin_pkey') IS NOT NULL AS is_complete,
    coalesce(has_table_privilege(origin.id, 'SELECT'), false) AS may_read,
    coalesce(
        has_table_privilege(origin.id, 'SELECT')
            AND has_table_privilege(origin.id, 'INSERT')
            AND has_table_privilege(origin.id, 'UPDATE'),
        false
    ) AS may_write
FROM to_regclass('pgjobs_origin') AS origin (id)


-- observe/read_origin: read which database the jobs have run in.
--
-- OIDs alone would not do: two fresh clusters that restore the same dump assign the same ones. So the storage id
-- includes the row's xmin, which freezing and pg_upgrade keep.
--
-- The clients count only if they were written with the rest of the row. Before `migrate`, their column may be missing.
--
-- Returns the fields of store.copies.origin.Origin, or no row.
-- Index   pgjobs_origin_pkey
SELECT origin.cluster_id, origin.database_name,
    ARRAY(SELECT jsonb_array_elements_text(stored.clients -> 'addresses')) AS addresses,
    ARRAY(SELECT jsonb_array_elements_text(stored.clients -> 'keys')) AS keys,
    origin.storage_id = concat_ws('/', here.oid, origin.tableoid, origin.xmin) AS has_same_storage
FROM pgjobs_origin AS origin
JOIN pg_database AS here ON here.datname = current_database()
LEFT JOIN LATERAL (SELECT to_jsonb(origin) -> 'clients' AS clients) AS stored
    ON stored.clients ->> 'storage_id' = origin.storage_id
WHERE origin.id = 1


-- observe/read_database_name: read the name that the server has for this database.
--
-- Returns `name`.
-- Locks   nothing.
SELECT current_database()::text AS name


-- maintain/store_origin: record this database as the one that the jobs run in.
--
-- cluster_id  text
-- clients     jsonb  `addresses` and `keys`
--
-- It must not run in a savepoint, whose rows get another xmin than the transaction's id.
--
-- Returns nothing.
-- Locks   the row of pgjobs_origin, until commit. It waits for that row, and holds no other lock meanwhile.
-- Index   pgjobs_origin_pkey
INSERT INTO pgjobs_origin (id, cluster_id, database_name, storage_id, clients)
SELECT 1, %(cluster_id)s::text, here.datname, storage.id, %(clients)s::jsonb || jsonb_build_object('storage_id', storage.id)
FROM pg_database AS here,
    concat_ws('/', here.oid, 'pgjobs_origin'::regclass::oid, pg_current_xact_id()::xid) AS storage (id)
WHERE here.datname = current_database()
ON CONFLICT (id) DO UPDATE
SET cluster_id = excluded.cluster_id, database_name = excluded.database_name, storage_id = excluded.storage_id,
    clients = excluded.clients


-- observe/has_run_jobs: tell whether a worker is registered, or a finished job was ever claimed.
--
-- Returns `has_run_jobs`.
SELECT EXISTS (SELECT FROM job_workers)
    OR EXISTS (SELECT FROM jobs_completed WHERE jobs_completed.claims > 0) AS has_run_jobs


-- observe/read_cluster_id: read the system identifier, which a server shares only with its physical copies.
--
-- Every role may call the function, unless the server's administrator has revoked that.
--
-- Returns `cluster_id`.
-- Locks   nothing.
SELECT control.system_identifier::text AS cluster_id
FROM pg_control_system() AS control
