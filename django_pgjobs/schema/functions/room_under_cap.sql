-- Locks a tenant that has a cap, and returns how many more of its jobs a claim may start.
--
-- It returns 0 while another claim has the lock. Each statement of a volatile function has its own snapshot, so the
-- count is newer than the lock and misses no committed claim. In the claim itself it would be older.
--
-- The lock is advisory, because an open transaction that changed the tenant's row would otherwise stop all its jobs.
-- The class is 'jcap' in ASCII. Tenants share 4,096 locks, so that claims can't fill the server's lock table.
CREATE FUNCTION room_under_cap(capped_tenant bigint) RETURNS integer LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    cap       integer;
    oldest    bigint;
    occupied  integer;
BEGIN
    IF NOT pg_try_advisory_xact_lock(1784897904, (capped_tenant & 4095)::integer) THEN
        RETURN 0;
    END IF;

    SELECT tenant_config.max_concurrent_jobs INTO cap
    FROM tenant_config
    WHERE tenant_config.tenant_id = capped_tenant;

    -- Before the count. A sequence is not read in the snapshot, and a row that is just being moved to
    -- the newest epoch is still in its old one there.
    SELECT jobs_running_epoch_low.last_value INTO oldest FROM jobs_running_epoch_low;

    SELECT count(*) INTO occupied
    FROM jobs_active
    WHERE jobs_active.epoch = ANY (
            ARRAY(SELECT generate_series(oldest, jobs_running_epoch.last_value) FROM jobs_running_epoch)
        )
        AND jobs_active.tenant_id = capped_tenant
        AND jobs_active.locked_at IS NOT NULL;

    -- Where the cap has just been removed it is null, which greatest() ignores.
    RETURN greatest(0, cap - occupied);
END
$$;
