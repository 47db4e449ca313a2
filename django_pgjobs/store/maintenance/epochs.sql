-- epochs/read_epochs: read the positions of all epochs and floors, and the xmin horizon.
--
-- Returns one row: `epoch` and `epoch_low` of pending rows, `running_epoch` and
-- `running_epoch_low`, `kept` (the number of kept epochs), `floors` (the generation in use),
-- `waiting_floor` (in microseconds), `has_future_floor` (the clock was set back to before it),
-- `claims` (a number that grows by one with each claim), `next_xid` and `oldest_xid` (of the xmin
-- horizon that keeps vacuum from removing dead rows: backends, prepared transactions, replication
-- slots and standbys).
SELECT jobs_epoch.last_value AS epoch,
    jobs_epoch_low.last_value AS epoch_low,
    jobs_running_epoch.last_value AS running_epoch,
    jobs_running_epoch_low.last_value AS running_epoch_low,
    (SELECT count(*)::integer FROM kept_epochs) AS kept,
    jobs_floors.last_value AS floors,
    jobs_waiting_floor.last_value AS waiting_floor,
    jobs_waiting_floor.last_value > extract(epoch FROM statement_timestamp()) * 1000000 AS has_future_floor,
    jobs_fence.last_value AS claims,
    counter.next_xid,
    counter.next_xid - (
        SELECT coalesce(max(horizon.age), 0)
        FROM (
            SELECT greatest(age(pg_stat_activity.backend_xmin), age(pg_stat_activity.backend_xid)) AS age
            FROM pg_stat_activity
            WHERE (pg_stat_activity.backend_xmin IS NOT NULL OR pg_stat_activity.backend_xid IS NOT NULL)
                AND pg_stat_activity.pid <> pg_backend_pid()
                AND pg_stat_activity.datname IS NOT DISTINCT FROM current_database()
            UNION ALL
            SELECT age(pg_prepared_xacts.transaction)
            FROM pg_prepared_xacts
            WHERE pg_prepared_xacts.database = current_database()
            UNION ALL
            SELECT age(pg_replication_slots.xmin)
            FROM pg_replication_slots
            WHERE pg_replication_slots.xmin IS NOT NULL
            UNION ALL
            SELECT age(pg_stat_replication.backend_xmin)
            FROM pg_stat_replication
            WHERE pg_stat_replication.backend_xmin IS NOT NULL
        ) AS horizon
    ) AS oldest_xid
FROM jobs_epoch,
    jobs_epoch_low,
    jobs_running_epoch,
    jobs_running_epoch_low,
    jobs_floors,
    jobs_waiting_floor,
    jobs_fence,
    -- A snapshot's xmax follows the newest finished transaction, and others may have started since. age()
    -- counts from the next id to be assigned, so adding it gives that id.
    (
        SELECT snapshot.xmax::text::bigint + age(snapshot.xmax::xid) AS next_xid
        FROM (SELECT pg_snapshot_xmax(pg_current_snapshot()) AS xmax) AS snapshot
    ) AS counter


-- epochs/move_epoch: start a new epoch of pending rows.
--
-- New pending rows are written into it. Claims also scan the old one until it is empty or kept and
-- raise_epoch_low has run. This uses setval, because nextval logs ahead and would jump after a crash.
--
-- Returns the new `epoch`.
SELECT setval('jobs_epoch', jobs_epoch.last_value + 1) AS epoch
FROM jobs_epoch


-- epochs/move_running_epoch: start a new epoch of running rows.
--
-- Claims write it into the rows that they start. They also count the old epoch toward tenant caps until it
-- is empty and raise_running_epoch_low has run. See move_epoch for why this uses setval.
--
-- Returns the new `epoch`.
SELECT setval('jobs_running_epoch', jobs_running_epoch.last_value + 1) AS epoch
FROM jobs_running_epoch


-- epochs/restamp_pending: move up to `limit` pending rows that claims do not see to the newest epoch.
--
-- limit       int     at least 1
-- from_epoch  bigint  skip older epochs, because scanning one reads all its dead entries
--
-- This covers rows in old epochs, rows committed into an epoch after it closed, and rows in an epoch that
-- does not exist yet (after a backup was restored without its sequences).
--
-- Returns `id` and the old `epoch` of each row found, and `is_moved`: false if it was locked or has changed.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_claim
WITH RECURSIVE place AS MATERIALIZED (
    SELECT oldest.last_value AS oldest,
        newest.last_value AS newest,
        floors.last_value AS floors
    FROM jobs_epoch_low AS oldest,
        jobs_epoch AS newest,
        jobs_floors AS floors
),
-- The first job of each queue and tenant in the closed epochs.
begun AS (
    @first_jobs(%(from_epoch)s::bigint, (SELECT place.oldest FROM place))
),
-- Three kinds of rows: those in closed epochs (in a kept epoch, only those before their floor or without
-- one), those in live epochs other than the newest, and those in future epochs.
stray AS MATERIALIZED (
    SELECT strays.id, strays.epoch
    FROM (
        SELECT lost.id, lost.epoch
        FROM place
        CROSS JOIN begun
        LEFT JOIN kept_epochs ON kept_epochs.epoch = begun.epoch
        LEFT JOIN LATERAL (
            SELECT claim_floors.claim_order,
                claim_floors.job_id
            FROM claim_floors
            WHERE claim_floors.generation = place.floors
                AND claim_floors.epoch = kept_epochs.epoch
                AND claim_floors.queue_name = begun.queue_name
                AND claim_floors.tenant_id = begun.tenant_id
            LIMIT 1
        ) AS floor ON true
        CROSS JOIN LATERAL (
            SELECT jobs_active.id, jobs_active.epoch
            FROM jobs_active
            WHERE @is_pending_in(jobs_active, begun.epoch, begun.queue_name, begun.tenant_id)
                AND (jobs_active.claim_order, jobs_active.id) >= (begun.claim_order, begun.id)
                AND (
                    floor.claim_order IS NULL
                    OR (jobs_active.claim_order, jobs_active.id) < (floor.claim_order, floor.job_id)
                )
            ORDER BY jobs_active.claim_order, jobs_active.id
            LIMIT %(limit)s::integer
        ) AS lost
        UNION ALL
        SELECT behind.id, behind.epoch
        FROM place
        CROSS JOIN LATERAL (
            SELECT jobs_active.id, jobs_active.epoch
            FROM jobs_active
            WHERE jobs_active.epoch >= greatest(place.oldest, %(from_epoch)s::bigint)
                AND jobs_active.epoch < place.newest
                AND jobs_active.status = 'pending'
            ORDER BY jobs_active.epoch
            LIMIT %(limit)s::integer
        ) AS behind
        UNION ALL
        SELECT ahead.id, ahead.epoch
        FROM place
        CROSS JOIN LATERAL (
            SELECT jobs_active.id, jobs_active.epoch
            FROM jobs_active
            WHERE jobs_active.epoch > place.newest
                AND jobs_active.status = 'pending'
            ORDER BY jobs_active.epoch
            LIMIT %(limit)s::integer
        ) AS ahead
    ) AS strays
    LIMIT %(limit)s::integer
),
held AS MATERIALIZED (
    SELECT job.id
    FROM stray
    CROSS JOIN LATERAL @try_lock_if(stray.id, @has_status(jobs_active, 'pending')) AS job
),
moved AS (
    UPDATE jobs_active
    SET epoch = (SELECT place.newest FROM place)
    FROM held
    WHERE @has_id(jobs_active, held.id)
        AND @has_status(jobs_active, 'pending')
    RETURNING jobs_active.id
)
SELECT stray.id,
    stray.epoch,
    stray.id = ANY (ARRAY(SELECT moved.id FROM moved)) AS is_moved
FROM stray


-- epochs/restamp_running: move up to `limit` running rows of other epochs to the newest.
--
-- limit       int     at least 1
-- from_epoch  bigint  skip older epochs, because scanning one reads all its dead entries
--
-- Returns `id` and the old `epoch` of each row found, and `is_moved`: false if it was locked or has changed.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_running
WITH stray AS MATERIALIZED (
    SELECT strays.id, strays.epoch
    FROM jobs_running_epoch AS newest
    CROSS JOIN LATERAL (
        (
            SELECT jobs_active.id, jobs_active.epoch
            FROM jobs_active
            WHERE jobs_active.epoch >= %(from_epoch)s::bigint
                AND jobs_active.epoch < newest.last_value
                AND jobs_active.locked_at IS NOT NULL
            ORDER BY jobs_active.epoch
            LIMIT %(limit)s::integer
        )
        UNION ALL
        (
            SELECT jobs_active.id, jobs_active.epoch
            FROM jobs_active
            WHERE jobs_active.epoch > newest.last_value
                AND jobs_active.locked_at IS NOT NULL
            ORDER BY jobs_active.epoch
            LIMIT %(limit)s::integer
        )
    ) AS strays
    LIMIT %(limit)s::integer
),
held AS MATERIALIZED (
    SELECT job.id
    FROM stray
    CROSS JOIN LATERAL @try_lock_if(stray.id, jobs_active.status = 'running') AS job
),
moved AS (
    UPDATE jobs_active
    SET epoch = (SELECT jobs_running_epoch.last_value FROM jobs_running_epoch)
    FROM held
    WHERE @has_id(jobs_active, held.id)
        AND jobs_active.status = 'running'
    RETURNING jobs_active.id
)
SELECT stray.id,
    stray.epoch,
    stray.id = ANY (ARRAY(SELECT moved.id FROM moved)) AS is_moved
FROM stray


-- epochs/list_writers: list the transactions that may still write into an old epoch.
--
-- A transaction that writes to jobs_active locks the table before reading the newest epoch, and holds the
-- lock until it ends, even if it is prepared. One that is still waiting for the lock counts too, because
-- it has already read the clock.
--
-- Returns `writer` (a virtual transaction id) of each, other than the caller's.
SELECT pg_locks.virtualtransaction AS writer
FROM pg_locks
WHERE pg_locks.locktype = 'relation'
    AND pg_locks.relation = 'jobs_active'::regclass
    AND pg_locks.database = (SELECT pg_database.oid FROM pg_database WHERE pg_database.datname = current_database())
    AND pg_locks.mode = 'RowExclusiveLock'
    AND pg_locks.pid IS DISTINCT FROM pg_backend_pid()


-- epochs/list_claims: list the transactions that may still start attempts in an old epoch.
--
-- A claim locks the sequence of running epochs before reading it, and holds the lock until it ends. A
-- transaction that only enqueues never reads that sequence, so one that is left open is rarely listed.
--
-- Returns `claim` (a virtual transaction id) of each, other than the caller's.
SELECT pg_locks.virtualtransaction AS claim
FROM pg_locks
WHERE pg_locks.locktype = 'relation'
    AND pg_locks.relation = 'jobs_running_epoch'::regclass
    AND pg_locks.database = (SELECT pg_database.oid FROM pg_database WHERE pg_database.datname = current_database())
    AND pg_locks.pid IS DISTINCT FROM pg_backend_pid()


-- epochs/raise_epoch_low: let claims skip the epochs before `epoch`, if they are empty.
--
-- epoch  bigint  the newest epoch, as returned by move_epoch
--
-- A kept epoch need not be empty: claims find its rows through its floors. A row that a claim or a restamp
-- has just locked still counts. If a transaction read the old epoch and commits after this, the next
-- restamp finds its rows. The value never decreases, because a maintenance process that was suspended may
-- pass an outdated epoch.
--
-- Returns one row with `epoch_low` when it was raised, none while rows are left.
-- Index   jobs_active_claim
SELECT setval('jobs_epoch_low', greatest(jobs_epoch_low.last_value, %(epoch)s::bigint)) AS epoch_low
FROM jobs_epoch_low
WHERE NOT EXISTS (
    SELECT FROM unnest(
        ARRAY(SELECT generate_series(jobs_epoch_low.last_value, %(epoch)s::bigint - 1))
    ) AS old (epoch)
    CROSS JOIN LATERAL (
        SELECT jobs_active.epoch
        FROM jobs_active
        WHERE jobs_active.epoch = old.epoch
            AND jobs_active.status = 'pending'
        ORDER BY jobs_active.epoch, jobs_active.queue_name
        LIMIT 1
    ) AS remaining
    WHERE NOT EXISTS (SELECT FROM kept_epochs WHERE kept_epochs.epoch = old.epoch)
)


-- epochs/raise_running_epoch_low: skip the epochs of running rows before `epoch`, if they are empty.
--
-- epoch  bigint  the newest epoch, as returned by move_running_epoch
--
-- Run this only after every claim that may have read an older epoch has ended: see list_claims. A row that
-- is being restamped still counts. The value never decreases: see raise_epoch_low.
--
-- Returns one row with `epoch_low` when it was raised, none while rows are left.
-- Index   jobs_active_running
SELECT setval('jobs_running_epoch_low', greatest(jobs_running_epoch_low.last_value, %(epoch)s::bigint)) AS epoch_low
FROM jobs_running_epoch_low
WHERE NOT EXISTS (
    SELECT FROM (
        SELECT jobs_active.epoch
        FROM jobs_active
        WHERE jobs_active.epoch >= jobs_running_epoch_low.last_value
            AND jobs_active.epoch < %(epoch)s::bigint
            AND jobs_active.locked_at IS NOT NULL
        ORDER BY jobs_active.epoch
        LIMIT 1
    ) AS remaining
)


-- epochs/write_floors: keep the epochs before `epoch`, and record where each tenant's rows start in them.
--
-- epoch  bigint  the newest epoch, to keep all older ones; or the lowest, to keep no additional ones
--
-- This does two things in one snapshot. Existing floors move up past the rows that have been claimed. And
-- epochs that claims have been scanning in full become kept epochs, whose rows are found through floors.
-- Locked rows count, because a claim may roll back. restamp_pending finds any rows that are committed into
-- such an epoch later.
--
-- Returns one row: `generation` and `floors` (how many).
-- Index   jobs_active_claim
WITH RECURSIVE place AS MATERIALIZED (
    SELECT oldest.last_value AS oldest,
        floors.last_value AS floors
    FROM jobs_epoch_low AS oldest,
        jobs_floors AS floors
),
begun AS (
    @first_jobs((SELECT place.oldest FROM place), %(epoch)s::bigint)
),
kept AS (
    INSERT INTO kept_epochs (epoch)
    SELECT DISTINCT begun.epoch
    FROM begun
    WHERE begun.queue_name <> ''
    ORDER BY begun.epoch
    ON CONFLICT (epoch) DO NOTHING
),
-- Write the new and the raised floors as the next generation, which claims ignore until use_floors. Rows
-- left by an earlier, incomplete run are kept: they are lower, but still valid. The insert is ordered so
-- that two simultaneous leaders wait for each other instead of deadlocking.
written AS (
    INSERT INTO claim_floors (generation, epoch, queue_name, tenant_id, claim_order, job_id)
    SELECT generation, epoch, queue_name, tenant_id, claim_order, job_id
    FROM (
        SELECT place.floors + 1 AS generation,
            begun.epoch,
            begun.queue_name,
            begun.tenant_id,
            begun.claim_order,
            begun.id AS job_id
        FROM place
        CROSS JOIN begun
        WHERE begun.queue_name <> ''
        UNION ALL
        SELECT place.floors + 1,
            claim_floors.epoch,
            claim_floors.queue_name,
            claim_floors.tenant_id,
            front.claim_order,
            front.id
        FROM place
        JOIN claim_floors
            ON claim_floors.generation = place.floors
            AND claim_floors.epoch < place.oldest
        CROSS JOIN LATERAL (
            SELECT jobs_active.claim_order,
                jobs_active.id
            FROM jobs_active
            WHERE @is_pending_in(jobs_active, claim_floors.epoch, claim_floors.queue_name, claim_floors.tenant_id)
                AND (jobs_active.claim_order, jobs_active.id) >= (claim_floors.claim_order, claim_floors.job_id)
            ORDER BY jobs_active.claim_order, jobs_active.id
            LIMIT 1
        ) AS front
    ) AS floors
    ORDER BY epoch, queue_name, tenant_id
    ON CONFLICT (generation, epoch, queue_name, tenant_id) DO NOTHING
    RETURNING claim_order
)
SELECT place.floors + 1 AS generation,
    (SELECT count(*)::integer FROM written) AS floors
FROM place


-- epochs/use_floors: switch claims to the floors that write_floors has written.
--
-- generation  bigint
--
-- A separate statement that runs after write_floors has committed, because a sequence changes for all
-- readers at once, whatever their snapshot. The value never decreases.
--
-- Returns the `generation` that claims now read.
SELECT setval('jobs_floors', greatest(jobs_floors.last_value, %(generation)s::bigint)) AS generation
FROM jobs_floors


-- epochs/prune_floors: delete floors that claims no longer read, and kept epochs that are empty.
--
-- from_generation  bigint  skip older generations, to avoid scanning rows that were already deleted
--
-- Returns `epoch` of each epoch that is no longer kept.
WITH place AS MATERIALIZED (
    SELECT oldest.last_value AS oldest,
        floors.last_value AS floors
    FROM jobs_epoch_low AS oldest,
        jobs_floors AS floors
),
forgotten AS (
    DELETE FROM claim_floors
    USING place
    WHERE claim_floors.generation >= %(from_generation)s::bigint
        AND claim_floors.generation < place.floors
)
DELETE FROM kept_epochs
USING place
WHERE kept_epochs.epoch < place.oldest
    AND NOT EXISTS (
        SELECT FROM claim_floors
        WHERE claim_floors.generation = place.floors
            AND claim_floors.epoch = kept_epochs.epoch
    )
RETURNING kept_epochs.epoch


-- epochs/find_waiting_floor: find the earliest due time of waiting jobs.
--
-- The search starts at the current floor. The result is at least a few seconds in the past, because a
-- transaction that is writing now read the clock a moment ago.
--
-- Returns `floor` in microseconds since 1970.
-- Index   jobs_active_waiting
SELECT (extract(epoch FROM least(@first_due_time(), statement_timestamp() - interval '5 seconds')) * 1000000)::bigint AS floor


-- epochs/set_waiting_floor: set the due time at which the stager's scan starts.
--
-- floor  bigint  in microseconds since 1970; 1 for the beginning
--
-- Returns `floor`.
SELECT setval('jobs_waiting_floor', greatest(1, %(floor)s::bigint)) AS floor
