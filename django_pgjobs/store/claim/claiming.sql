-- claim/claim_jobs_of_tenant: start an attempt on up to `limit` pending jobs of one tenant in one queue.
--
-- queue      text
-- tenant_id  bigint    the only tenant that had work in the previous claim. If another is now the only one,
--                      that one is served instead
-- only_alone  boolean  true claims nothing if another tenant has work too
-- worker_id  text
-- limit      int       at least 1
-- lease      interval
-- now        timestamptz  null for the server's clock; only tests pass a value
--
-- The single-tenant fast path of claim_jobs, without the shares. The shared parts are explained there.
--
-- Returns a row for each claimed job, unordered, plus one with a null id that has `served` (the tenant),
-- `is_alone` (no other tenant has pending jobs in the queue), `is_capped` (the tenant has a cap), `is_drained`
-- (the claim is not full, and left no pending job in the queue) and, only if so, `next_due` as in poll_queues.
-- `refused_by` and `meta` are as in claim_jobs.
-- Locks   the picked jobs_active rows, SKIP LOCKED, and the tenant's advisory lock if it has a cap and
--         the lock is free; until commit.
-- Index   jobs_active_claim, jobs_active_waiting

-- Scan two tenants, starting at this one, to find its first jobs and whether another tenant has work.
-- Jobs are taken from each epoch up to `last`, where those in the next epoch become more urgent.
WITH fronts AS MATERIALIZED (
    SELECT epoch, tenant_id, claim_order, job_id,
        lead(claim_order, 1, 9223372036854775807) OVER (PARTITION BY tenant_id ORDER BY claim_order, job_id) AS last
    FROM tenants_with_jobs(%(queue)s::text, %(tenant_id)s::bigint - 1, 2)
),
served AS MATERIALIZED (
    SELECT CASE WHEN min(tenant_id) = max(tenant_id) THEN min(tenant_id) ELSE %(tenant_id)s::bigint END AS tenant_id,
        min(tenant_id) IS NOT DISTINCT FROM max(tenant_id) AS is_alone
    FROM fronts
),
clock AS MATERIALIZED (
    @claim_clock(coalesce(%(now)s::timestamptz, clock_timestamp()))
),
cap AS MATERIALIZED (
    @tenant_room((SELECT served.tenant_id FROM served))
),
picked AS MATERIALIZED (
    SELECT urgent.ctid
    FROM fronts
    CROSS JOIN LATERAL (
        SELECT job.ctid
        FROM jobs_active AS job
        WHERE @is_pending_in(job, fronts.epoch, %(queue)s::text, fronts.tenant_id)
            AND (job.claim_order, job.id) >= (fronts.claim_order, fronts.job_id)
            AND job.claim_order <= fronts.last
            AND NOT @has_expired(job, (SELECT now FROM clock))
        ORDER BY job.claim_order, job.id
        LIMIT %(limit)s::integer
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS urgent
    WHERE fronts.tenant_id = (SELECT served.tenant_id FROM served WHERE served.is_alone OR NOT %(only_alone)s::boolean)
    LIMIT least(%(limit)s::integer, (SELECT room FROM cap))
),
-- A claim with fewer than `limit` jobs doesn't prove that the queue is empty: it skips locked rows, and stops at a cap
-- or at `last`. So look for one more pending job than were picked. The snapshot still shows the picked jobs as pending.
remainder AS MATERIALIZED (
    SELECT taken.jobs < %(limit)s::integer AND NOT EXISTS (
        SELECT FROM fronts
        CROSS JOIN LATERAL (
            SELECT FROM jobs_active AS job
            WHERE @is_pending_in(job, fronts.epoch, %(queue)s::text, fronts.tenant_id)
                AND (job.claim_order, job.id) >= (fronts.claim_order, fronts.job_id)
            ORDER BY job.claim_order, job.id
            LIMIT %(limit)s::integer
        ) AS pending
        OFFSET taken.jobs
    ) AS is_drained
    FROM (SELECT count(*) AS jobs FROM picked) AS taken
),
claimed AS (
    @mark_running((SELECT last_value FROM jobs_running_epoch))
)
SELECT @claimed_columns(), seen.served, seen.is_alone, seen.is_capped, seen.is_drained, seen.next_due
FROM claimed
FULL JOIN (
    SELECT served.tenant_id AS served,
        served.is_alone,
        EXISTS (SELECT FROM cap) AS is_capped,
        remainder.is_drained,
        CASE WHEN remainder.is_drained THEN @first_due_time() - clock_timestamp() END AS next_due
    FROM served, remainder
) AS seen ON false


-- claim/claim_chunk: claim up to `limit` more pending jobs that can share a handler call with a claimed job.
--
-- queue      text
-- tenant_id  bigint
-- job_name   text      of the job that was just claimed
-- meta       jsonb     that job's `data`, `language` and `active_zone`, each null if absent; the others must match
-- part       text      that job's part of a split chunk, or null; the others must match
-- worker_id  text
-- limit      int       at least 1
-- reach      int       how many of the tenant's jobs in the queue to scan, most urgent first
-- lease      interval
--
-- Suspects are skipped, because they run alone. A job can have `refused_by` even if the job it joins does
-- not, because that one may be a probe. The parts shared with claim_jobs are explained there.
--
-- Returns a row for each claimed job, unordered.
-- Locks   the picked jobs_active rows, SKIP LOCKED, and the tenant's advisory lock if it has a cap and
--         the lock is free; until commit.
-- Index   jobs_active_claim
WITH fronts AS MATERIALIZED (
    SELECT epoch, tenant_id, claim_order, job_id
    FROM tenants_with_jobs(%(queue)s::text, %(tenant_id)s::bigint - 1, 1)
    WHERE tenant_id = %(tenant_id)s::bigint
),
clock AS MATERIALIZED (
    @claim_clock(clock_timestamp())
),
cap AS MATERIALIZED (
    @tenant_room(%(tenant_id)s::bigint)
),
-- These rows are not locked, because most of them may have other job names.
near AS MATERIALIZED (
    SELECT urgent.ctid, urgent.claim_order, urgent.id, urgent.job_name, urgent.losses, urgent.meta
    FROM fronts
    CROSS JOIN LATERAL (
        SELECT job.ctid, job.claim_order, job.id, job.job_name, job.losses, job.meta
        FROM jobs_active AS job
        WHERE @is_pending_in(job, fronts.epoch, %(queue)s::text, fronts.tenant_id)
            AND (job.claim_order, job.id) >= (fronts.claim_order, fronts.job_id)
            AND NOT @has_expired(job, (SELECT now FROM clock))
        ORDER BY job.claim_order, job.id
        LIMIT %(reach)s::integer
    ) AS urgent
),
-- Lock one row at a time, or they would come in page order. Recheck the status, which another session may
-- have changed, and compare it as text so that the planner does not read the whole claim index for it.
picked AS MATERIALIZED (
    SELECT locked.ctid
    FROM (
        SELECT near.ctid
        FROM near
        WHERE near.job_name = %(job_name)s::text
            AND NOT @is_suspect(near)
            AND jsonb_build_object(
                'data', near.meta -> 'data',
                'language', near.meta -> 'language',
                'active_zone', near.meta -> 'active_zone'
            ) = %(meta)s::jsonb
            AND near.meta #>> '{split,part}' IS NOT DISTINCT FROM %(part)s::text
        ORDER BY near.claim_order, near.id
    ) AS fitting
    CROSS JOIN LATERAL (
        SELECT job.ctid
        FROM jobs_active AS job
        WHERE job.ctid = fitting.ctid
            AND job.status::text = 'pending'
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS locked
    LIMIT least(%(limit)s::integer, (SELECT room FROM cap))
),
claimed AS (
    @mark_running((SELECT last_value FROM jobs_running_epoch))
)
SELECT @claimed_columns()
FROM claimed


-- claim/find_orphaned_claims: find attempts that their own worker does not know about.
--
-- worker_id     text
-- fence_tokens  bigint[]  of the worker's attempts in flight
-- limit         int       at least 1
--
-- A claim can commit although its response is lost. Only the claimer's thread may run this: while that thread isn't
-- claiming, every earlier attempt is in flight, finished, about to be requeued, or orphaned.
--
-- Returns `id` and `fence_token` of each.
-- Index   jobs_active_running
SELECT jobs_active.id,
    jobs_active.fence_token
FROM jobs_active
WHERE @is_running(jobs_active)
    AND jobs_active.locked_by = %(worker_id)s::text
    AND jobs_active.fence_token <> ALL (%(fence_tokens)s::bigint[])
LIMIT %(limit)s::integer


-- claim/check_samples: read the outcomes of a failed chunk's samples, which are jobs that are retried alone.
--
-- ids  bigint[]
--
-- A sample that was snoozed or cancelled, or has left the history, counts as passed.
--
-- Returns `verdict` of each: untried, failed or passed.
-- Index   jobs_active_pkey
SELECT coalesce(
        (SELECT job.meta #>> '{split,verdict}' FROM jobs_active AS job WHERE job.id = sample.id),
        CASE ended.status WHEN 'dead' THEN 'failed' ELSE 'passed' END
    ) AS verdict
FROM unnest(%(ids)s::bigint[]) AS sample (id)
LEFT JOIN @finished_jobs(%(ids)s::bigint[]) AS ended ON ended.id = sample.id


-- claim/find_work_left: check whether any job could run now, before a worker exits because none can.
--
-- queues  text[]  the queues that the worker serves; null for all
--
-- Claiming, staging and unblocking each skip locked rows and use their own snapshot, so all three can find
-- nothing while another process moves a job between states. This uses one snapshot and skips nothing.
-- It reads the whole table.
--
-- Returns one boolean.
SELECT EXISTS (
    SELECT FROM jobs_active AS job
    WHERE job.status NOT IN ('running', 'blocked')
        AND job.scheduled_at <= statement_timestamp()
        AND NOT @has_expired(job, statement_timestamp())
        AND (%(queues)s::text[] IS NULL OR job.queue_name = ANY (%(queues)s::text[]))
        AND job.queue_name NOT IN (SELECT queue_config.queue_name FROM queue_config WHERE queue_config.paused)
        AND job.tenant_id NOT IN (
            SELECT config.tenant_id
            FROM tenant_config AS config
            WHERE config.max_concurrent_jobs <= (
                SELECT count(*) FROM jobs_active AS other WHERE other.tenant_id = config.tenant_id AND other.status = 'running'
            )
        )
        -- Ignore rows outside the range that claims and staging read: only maintenance brings them back.
        AND CASE
            WHEN job.status = 'pending' THEN job.epoch
                BETWEEN (SELECT last_value FROM jobs_epoch_low) AND (SELECT last_value FROM jobs_epoch)
            ELSE extract(epoch FROM job.scheduled_at) * 1000000 >= (SELECT last_value FROM jobs_waiting_floor)
        END
)
-- An open gate counts regardless of its jobs' queue, because unblocking empties it and may enqueue hooks.
OR EXISTS (
    SELECT FROM (
        SELECT job.held_by AS gate,
            max(job.held_cost) AS cost
        FROM jobs_active AS job
        WHERE job.held_by IS NOT NULL
        GROUP BY job.held_by
    ) AS line
    WHERE CASE
        WHEN @is_parent_gate(line.gate) THEN NOT @is_awaited(@parent_of_gate(line.gate))
        WHEN starts_with(line.gate, @GROUP_GATE) THEN line.gate = (
            SELECT (SELECT held_by FROM jobs_active WHERE id = next.job_id)
            FROM pgjobs_next_of_group(line.gate) AS next
        )
        WHEN starts_with(line.gate, @LIMIT_GATE) THEN (
            SELECT (taken.seats <= room.seats) IS NOT FALSE AND (taken.uses <= room.uses) IS NOT FALSE
            FROM @usable_room(line.gate, statement_timestamp()) AS room
            CROSS JOIN LATERAL @taken_by(greatest(line.cost, 1), room) AS taken
            WHERE NOT EXISTS (@tickets_at_wider_limits(line.gate))
        )
    END
) AS is_left


-- claim/count_limited_jobs: count the jobs that each limit blocks, for a worker that is about to exit.
--
-- queues  text[]  the queues that the worker serves; null for all
--
-- It reads all jobs that are blocked at limits.
--
-- Returns `name`, `jobs` and `opens_in` of each limit; see LimitedJobs.
WITH limited AS MATERIALIZED (
    SELECT job.held_by, job.held_cost
    FROM jobs_active AS job
    WHERE job.held_by >= @LIMIT_GATE
        AND job.held_by < @end_of_gates(@LIMIT_GATE)
        AND NOT starts_with(job.held_by, @SCHEDULE_GATE)
        AND (%(queues)s::text[] IS NULL OR job.queue_name = ANY (%(queues)s::text[]))
        AND NOT @is_job_paused(job)
)
SELECT split_part(@gate_subject(line.gate), '/', 1) AS name,
    sum(line.jobs)::bigint AS jobs,
    min(awaited.used_at + room.period) - statement_timestamp() AS opens_in
FROM (
    SELECT limited.held_by AS gate, count(*) AS jobs, max(limited.held_cost) AS cost FROM limited GROUP BY limited.held_by
) AS line
LEFT JOIN LATERAL @usable_room(line.gate, statement_timestamp()) AS room ON true
CROSS JOIN LATERAL @taken_by(greatest(line.cost, 1), room) AS taken
LEFT JOIN LATERAL @last_use_to_expire(line.gate, room, (room.per_period - taken.uses), statement_timestamp()) AS awaited
    ON room.uses >= 0 AND room.uses < taken.uses
GROUP BY 1
ORDER BY 1


-- claim/list_queues: list the queues that have pending jobs.
--
-- limit  int  at least 1, or null for all. A limit hides the same queues every time
--
-- Returns `queue_name` of each. A queue in a kept epoch stays listed until its floors are next written,
-- even if its last job has just been claimed.
-- Index   jobs_active_claim
SELECT DISTINCT queue_name
FROM (@pending_queues(%(limit)s::integer)) AS limited


-- claim/read_next_priorities: find the priority of the next job in each of these queues.
--
-- queues  text[]  the queues to compare
-- walked  int     the maximum number of tenants to scan in each
--
-- Returns `queue_name` and the highest `priority` among its tenants' next jobs, unless the queue is empty or paused.
-- Index   jobs_active_claim, the primary key
SELECT asked.queue_name, max(job.priority) AS priority
FROM unnest(%(queues)s::text[]) AS asked (queue_name)
-- The array keeps the estimated cost low enough that the plan isn't compiled.
CROSS JOIN LATERAL unnest(ARRAY(
    SELECT job_id FROM tenants_with_jobs(asked.queue_name, -1, %(walked)s::integer)
)) AS front (job_id)
-- The limit keeps the planner from choosing a join that scans the table.
CROSS JOIN LATERAL (
    SELECT priority
    FROM jobs_active
    WHERE id = front.job_id
    LIMIT 1
) AS job
GROUP BY asked.queue_name


-- claim/poll_queues: tell an idle worker whether there is anything to claim or to stage.
--
-- limit  int  at least 1; null for all
--
-- Returns one row: up to `limit` `queues` with pending jobs, the `unpaused` ones among them, and `next_due` (the time
-- until the first waiting job is due, which may be negative or null).
-- Index   jobs_active_claim, jobs_active_waiting
SELECT coalesce(array_agg(pending.queue_name), '{}') AS queues,
    coalesce(array_agg(pending.queue_name) FILTER (WHERE NOT @is_paused(pending.queue_name)), '{}') AS unpaused,
    @first_due_time() - clock_timestamp() AS next_due
FROM (@pending_queues(%(limit)s::integer)) AS pending


-- claim/list_queues_below_caps: list the queues in which an idle worker could start a job of these capped tenants.
--
-- tenant_ids  bigint[]  tenants that have just finished an attempt
--
-- The result is only a hint, read without a lock: the claim counts again. It costs almost nothing while no
-- worker is idle. Jobs in kept epochs are ignored.
--
-- Returns `queue_name` of each.
-- Index   jobs_active_claim, jobs_active_running
WITH idle AS MATERIALIZED (
    SELECT DISTINCT queues.queue_name
    FROM job_workers
    CROSS JOIN LATERAL unnest(job_workers.idle_queues) AS queues (queue_name)
),
below AS MATERIALIZED (
    SELECT tenant_config.tenant_id
    FROM tenant_config
    CROSS JOIN LATERAL (
        SELECT count(*) AS count
        FROM jobs_active
        WHERE jobs_active.epoch = ANY (@epochs(jobs_running_epoch_low, jobs_running_epoch))
            AND jobs_active.tenant_id = tenant_config.tenant_id
            AND jobs_active.status = 'running'
            AND jobs_active.locked_at IS NOT NULL
    ) AS running
    WHERE EXISTS (SELECT FROM idle)
        AND tenant_config.tenant_id = ANY (%(tenant_ids)s::bigint[])
        AND tenant_config.max_concurrent_jobs > running.count
)
SELECT idle.queue_name
FROM idle
CROSS JOIN LATERAL (
    SELECT job.tenant_id
    FROM below
    CROSS JOIN LATERAL @any_pending_job(idle.queue_name, below.tenant_id) AS job
    LIMIT 1
) AS startable


-- claim/list_queues_of_others: list the queues that only other workers serve and where these tenants have pending jobs.
--
-- tenant_ids  bigint[]
-- queues      text[]    the queues that the calling worker serves
-- lost_after  interval  workers with no heartbeat for this long are ignored
--
-- The result is only a hint. Paused queues and jobs in kept epochs are ignored.
--
-- Returns `queue_name` of each.
-- Index   jobs_active_claim
WITH served AS MATERIALIZED (
    SELECT DISTINCT queues.queue_name
    FROM job_workers
    CROSS JOIN LATERAL unnest(job_workers.queues) AS queues (queue_name)
    WHERE queues.queue_name <> ALL (%(queues)s::text[])
        AND job_workers.heartbeat_at > clock_timestamp() - %(lost_after)s::interval
        AND NOT @is_paused(queues.queue_name)
)
SELECT served.queue_name
FROM served
CROSS JOIN LATERAL (
    SELECT job.tenant_id
    FROM unnest(%(tenant_ids)s::bigint[]) AS given (tenant_id)
    CROSS JOIN LATERAL @any_pending_job(served.queue_name, given.tenant_id) AS job
    LIMIT 1
) AS pending


-- claim/wake_idle_workers: notify some idle workers of each queue that has work.
--
-- queues  text[]
-- count   int     the maximum number of workers to notify per queue
--
-- wake_workers is for a known number of new jobs in one queue. This is for queues that are only known to
-- have pending jobs. Paused queues are skipped. For a queue that no worker serves, any idle worker is
-- notified, because it may discover undeclared queues.
--
-- Returns `channel` of each worker notified, once for each queue.
WITH chosen AS MATERIALIZED (
    SELECT waiting.queue_name,
        idle.channel
    FROM (
        SELECT given.queue_name,
            EXISTS (SELECT FROM job_workers WHERE given.queue_name = ANY (job_workers.queues)) AS is_served
        FROM unnest(%(queues)s::text[]) AS given (queue_name)
        WHERE NOT @is_paused(given.queue_name)
    ) AS waiting
    CROSS JOIN LATERAL (
        SELECT job_workers.channel
        FROM job_workers
        WHERE job_workers.channel IS NOT NULL
            AND job_workers.idle_since IS NOT NULL
            AND job_workers.heartbeat_at > clock_timestamp() - interval '10 minutes'
            AND (waiting.queue_name = ANY (job_workers.idle_queues) OR NOT waiting.is_served)
        ORDER BY random()
        LIMIT %(count)s::integer
    ) AS idle
)
SELECT chosen.channel
FROM chosen
CROSS JOIN LATERAL pg_notify(chosen.channel, chosen.queue_name) AS notified
WHERE (SELECT pg_notification_queue_usage() < 0.5)


-- claim/stage_jobs: move up to `limit` due jobs from waiting to pending.
--
-- limit  int          at least 1
-- now    timestamptz  null for the server's clock; only tests pass a value
--
-- Safe to run in any number of processes at once. Rows are updated by ctid: see claim_jobs. The scan starts
-- at jobs_waiting_floor, to skip the dead entries that pile up while vacuum is held back. The floor is in a
-- one-element array so that the planner does not take the two bounds for a small range and sort it.
--
-- Returns one row: `staged` (the number of jobs) and `next_due` (the time until the next waiting job is due:
-- zero if due jobs remain, null if no job is waiting).
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_waiting
WITH due AS MATERIALIZED (
    SELECT jobs_active.ctid
    FROM jobs_active
    WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
        AND jobs_active.scheduled_at <= coalesce(%(now)s::timestamptz, statement_timestamp())
        AND jobs_active.scheduled_at >= ANY (ARRAY(@waiting_floor()))
    ORDER BY jobs_active.scheduled_at
    LIMIT %(limit)s::integer
    FOR NO KEY UPDATE SKIP LOCKED
),
staged AS (
    UPDATE jobs_active
    SET status = 'pending',
        epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch)
    WHERE jobs_active.ctid = ANY (ARRAY(SELECT due.ctid FROM due))
        AND jobs_active.locked_at IS NULL
    RETURNING jobs_active.id
)
SELECT counted.staged,
    CASE
        WHEN counted.staged = %(limit)s::integer THEN interval '0'
        ELSE (
            SELECT greatest(
                interval '0',
                jobs_active.scheduled_at - coalesce(%(now)s::timestamptz, clock_timestamp())
            )
            FROM jobs_active
            WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
                AND jobs_active.scheduled_at > coalesce(%(now)s::timestamptz, statement_timestamp())
            ORDER BY jobs_active.scheduled_at
            LIMIT 1
        )
    END AS next_due
FROM (SELECT count(*)::integer AS staged FROM staged) AS counted


-- claim/mark_idle: set the queues for which a worker is idle and can be woken.
--
-- worker_id  text
-- queues     text[]  empty if the worker is busy or has no room
--
-- Returns `worker_id`, or no row if the heartbeat has not registered the worker yet, a server crash has
-- emptied the table, or another session has locked the worker's row.
-- Locks   the worker's row, SKIP LOCKED, until commit.
UPDATE job_workers
SET idle_queues = %(queues)s::text[],
    idle_since = CASE WHEN cardinality(%(queues)s::text[]) > 0 THEN clock_timestamp() END
WHERE job_workers.worker_id = (
        SELECT worker.worker_id
        FROM job_workers AS worker
        WHERE worker.worker_id = %(worker_id)s::text
        FOR NO KEY UPDATE SKIP LOCKED
    )
RETURNING job_workers.worker_id
