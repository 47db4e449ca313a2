-- dependencies/add_dependencies: block newly inserted jobs until their parents have finished.
--
-- job_ids     bigint[]   all arrays have one element per dependency
-- parent_ids  bigint[]   a job or a batch
-- is_batch    boolean[]  false if the id could be that of either
-- wants       text[]     the required outcome of the parent: success, failure or end
--
-- Runs in the transaction that inserts the jobs, so no claim has seen them. Each job is blocked on its
-- newest parent, even if that has finished. The caller checks the parent after the commit.
--
-- A parent must be visible: an uncommitted one would be mistaken for a failed one.
--
-- Returns `gate` of each blocked job, and `missing_id` of each missing parent. If any is missing, the
-- caller rolls back.
-- Locks   only new rows.
-- Index   jobs_active_pkey
WITH given AS MATERIALIZED (
    SELECT unordered.job_id,
        unordered.parent_id,
        unordered.is_batch,
        unordered.wants
    FROM unnest(
        %(job_ids)s::bigint[],
        %(parent_ids)s::bigint[],
        %(is_batch)s::boolean[],
        %(wants)s::text[]
    ) AS unordered (job_id, parent_id, is_batch, wants)
),
-- Each parent is looked up once, however many jobs depend on it.
parents AS MATERIALIZED (
    SELECT named.id,
        named.is_batch,
        CASE
            WHEN NOT named.is_batch AND @is_unfinished(named.id) THEN @JOB_GATE
            WHEN @is_batch(named.id) THEN @BATCH_GATE
            WHEN NOT named.is_batch AND named.id IN (
                SELECT ended.id
                FROM @finished_jobs(ARRAY(SELECT given.parent_id FROM given WHERE NOT @is_batch(given.parent_id))) AS ended
            ) THEN @JOB_GATE
        END AS kind
    FROM (
        SELECT DISTINCT given.parent_id AS id,
            given.is_batch
        FROM given
    ) AS named
),
edges AS MATERIALIZED (
    SELECT given.job_id,
        given.parent_id,
        given.wants,
        CASE WHEN given.parent_id < given.job_id THEN parents.kind END AS kind
    FROM given
    JOIN parents ON parents.id = given.parent_id
        AND parents.is_batch = given.is_batch
),
written AS (
    INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants)
    SELECT edges.job_id,
        edges.parent_id,
        edges.kind = @BATCH_GATE,
        edges.wants
    FROM edges
    WHERE edges.kind IS NOT NULL
),
last AS MATERIALIZED (
    SELECT DISTINCT ON (edges.job_id) edges.job_id,
        edges.kind || edges.parent_id AS gate
    FROM edges
    WHERE edges.kind IS NOT NULL
    ORDER BY edges.job_id, edges.parent_id DESC
),
held AS (
    UPDATE jobs_active
    SET status = 'blocked',
        held_by = last.gate,
        -- A deliberate no-op: see mark_running.
        priority = jobs_active.priority
    FROM last
    WHERE @has_id(jobs_active, last.job_id)
    RETURNING jobs_active.held_by
)
SELECT held.held_by AS gate,
    NULL::bigint AS missing_id
FROM held
UNION ALL
SELECT NULL,
    edges.parent_id
FROM edges
WHERE edges.kind IS NULL


-- dependencies/hold_jobs: block redriven jobs on their newest parent.
--
-- ids  bigint[]  jobs without parents are ignored
--
-- This applies even if the parent has finished: resolve_dependents then decides again whether the job
-- should run. So redriving a batch's callback cannot run one whose condition is not met.
--
-- Runs in the transaction that redrives the jobs, so no claim has seen them.
--
-- Returns `held_by` of each blocked job.
-- Locks   only new rows.
-- Index   jobs_active_pkey
WITH held AS MATERIALIZED (
    SELECT job.id,
        last.gate
    FROM unnest(%(ids)s::bigint[]) AS job (id)
    CROSS JOIN LATERAL (
        SELECT @parent_gate(edge) AS gate
        FROM job_dependencies AS edge
        WHERE edge.job_id = job.id
        ORDER BY edge.parent_id DESC
        LIMIT 1
    ) AS last
)
UPDATE jobs_active
SET status = 'blocked',
    held_by = held.gate,
    -- A deliberate no-op: see mark_running.
    priority = jobs_active.priority
FROM held
WHERE @has_id(jobs_active, held.id)
    AND jobs_active.status IN ('pending', 'scheduled')
RETURNING jobs_active.held_by


-- dependencies/hold_dependents: block the jobs that a parent's failure had unblocked, now that the parent is redriven.
--
-- ids  bigint[]  jobs that this transaction has redriven
--
-- These are after_failed and after_ended jobs and batch callbacks that are not under way. Those that are
-- still blocked on a parent are locked too, because other sessions see the failure until the commit.
--
-- Returns each `gate` to check after the commit: where the jobs wait now, where they waited, and their groups.
-- Locks   jobs_active rows, SKIP LOCKED, and the job_places rows of jobs that lose their turn, until commit.
-- Index   jobs_active_pkey
WITH parents AS MATERIALIZED (
    SELECT DISTINCT parent.id
    FROM unnest(%(ids)s::bigint[]) AS given (id)
    CROSS JOIN LATERAL (
        VALUES (given.id), ((SELECT jobs_active.batch_id FROM jobs_active WHERE jobs_active.id = given.id))
    ) AS parent (id)
),
edges AS MATERIALIZED (
    SELECT edge.job_id,
        max(@parent_gate(edge)) AS gate
    FROM job_dependencies AS edge
    WHERE edge.parent_id = ANY (ARRAY(SELECT parents.id FROM parents))
        AND edge.wants <> 'success'
        AND NOT @is_hook(edge)
    GROUP BY edge.job_id
),
found AS MATERIALIZED (
    SELECT job.id,
        job.held_by,
        job.group_gate,
        edges.gate
    FROM edges
    CROSS JOIN LATERAL (
        SELECT jobs_active.id,
            jobs_active.held_by,
            @group_gate(jobs_active.tenant_id, jobs_active.group_key) AS group_gate
        FROM jobs_active
        WHERE jobs_active.id = edges.job_id
            AND NOT @is_under_way(jobs_active)
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
),
held AS (
    UPDATE jobs_active
    SET status = 'blocked',
        held_by = found.gate,
        is_probe = false,
        -- A deliberate no-op: see mark_running.
        priority = jobs_active.priority
    FROM found
    WHERE jobs_active.id = ANY (ARRAY(SELECT found.id FROM found))
        AND jobs_active.id = found.id
),
passed_over AS (
    UPDATE job_places
    SET place = -job_places.place
    FROM found
    WHERE job_places.gate = found.group_gate
        AND job_places.job_id = found.id
        AND job_places.place < 0
)
SELECT DISTINCT changed.gate
FROM found
CROSS JOIN LATERAL (VALUES (found.gate), (found.held_by), (found.group_gate)) AS changed (gate)
WHERE changed.gate IS NOT NULL


-- dependencies/watch_jobs: mark jobs that have dependents, so that their workers unblock those when they finish.
--
-- ids       bigint[]
-- is_alone  boolean   the caller has no transaction open
--
-- A running job may finish at this very moment, so the caller must check afterward whether it has. A crash may undo
-- a mark, as it may prevent one: maintenance then finds the dependents.
--
-- Returns `id` of each job that is still unmarked because another session has locked it.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH unmarked AS MATERIALIZED (
    SELECT wanted.id
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    WHERE (SELECT NOT @is_watched(jobs_active) FROM jobs_active WHERE jobs_active.id = wanted.id)
        AND @commits_without_waiting_if(%(is_alone)s::boolean)
),
found AS MATERIALIZED (
    SELECT job.id
    FROM unmarked
    CROSS JOIN LATERAL @try_lock_if(unmarked.id, NOT @is_watched(jobs_active)) AS job
),
marked AS (
    UPDATE jobs_active
    SET batch_id = jobs_active.id
    FROM found
    WHERE @has_id(jobs_active, found.id)
        AND NOT @is_watched(jobs_active)
)
SELECT unmarked.id FROM unmarked
EXCEPT
SELECT found.id FROM found


-- dependencies/find_unfinished_parents: find out which of some parents are jobs that can still run.
--
-- ids  bigint[]
--
-- Most parents of a new job can still run. The producer then skips the statements that read the history,
-- which are costly to plan.
--
-- Returns `id` of each.
-- Index   jobs_active_pkey
SELECT parent.id
FROM unnest(%(ids)s::bigint[]) AS parent (id)
WHERE @is_unfinished(parent.id)


-- dependencies/find_unsettled: find the jobs and batches whose dependents no worker is going to unblock.
--
-- gates  text[]    'job ID' or 'batch ID'
-- ids    bigint[]  the id in each gate
--
-- These still have blocked dependents or waiters, although the parent has finished or is not marked (see watch_jobs).
-- The cause is a locked row, an open transaction that is adding to the batch, or an unfinished outsider of the batch
-- (see job_batches.outsiders). The caller should check again later.
--
-- Returns `gate` of each.
-- Index   jobs_active_lines, jobs_active_pkey, jobs_active_batch
SELECT named.gate
FROM unnest(%(gates)s::text[], %(ids)s::bigint[]) AS named (gate, id)
WHERE (@has_blocked_jobs(named.gate) OR (@waiters_of(named.id, LIMIT 1) LIMIT 1) IS NOT NULL)
    AND (SELECT @is_watched(parent) FROM jobs_active AS parent WHERE parent.id = named.id) IS NOT TRUE
    AND NOT @has_unfinished_member(named.id)


-- dependencies/lock_descendants: lock the jobs that directly or transitively need the given jobs to succeed.
--
-- ids    bigint[]  jobs that are about to be cancelled
-- limit  int       at least 1
--
-- This lets a long chain be cancelled with two statements, instead of several per link.
--
-- Returns `id` of each in ascending order, which puts parents first; `needs`, the jobs that must succeed
-- for it to run; and `awaits`, its unfinished parents and the batches that it depends on.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH RECURSIVE behind AS (
    -- The subquery hides the array's length. The planner would multiply it until the cost triggers JIT.
    SELECT unnest((SELECT %(ids)s::bigint[])) AS id
    UNION
    SELECT child.id
    FROM behind
    CROSS JOIN LATERAL (
        SELECT edge.job_id AS id
        FROM job_dependencies AS edge
        WHERE edge.parent_id = behind.id
            AND edge.wants = 'success'
        LIMIT %(limit)s::integer
    ) AS child
),
locked AS MATERIALIZED (
    SELECT job.id
    FROM (
        SELECT behind.id FROM behind WHERE behind.id <> ALL (%(ids)s::bigint[]) LIMIT %(limit)s::integer
    ) AS wanted
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.id = wanted.id
            AND @is_parent_gate(jobs_active.held_by)
        FOR UPDATE SKIP LOCKED
    ) AS job
)
SELECT locked.id,
    ARRAY(
        SELECT edge.parent_id FROM job_dependencies AS edge WHERE edge.job_id = locked.id AND edge.wants = 'success'
    ) AS needs,
    ARRAY(
        SELECT edge.parent_id
        FROM job_dependencies AS edge
        WHERE edge.job_id = locked.id
            AND (edge.is_batch OR @is_unfinished(edge.parent_id))
    ) AS awaits
FROM locked
ORDER BY locked.id


-- dependencies/begin_cancellations: allow this transaction to cancel dependents of failed jobs, unless a redrive is running.
--
-- Runs before resolve_dependents in the same transaction, so that the snapshot of that statement includes
-- every committed redrive. At REPEATABLE READ it would not, so cancelling is never allowed there.
--
-- Never waits, because a redrive may be part of a long transaction. The maintenance process cancels
-- whatever is not cancelled now. A redrive takes all 16 locks in shared mode. This takes one of them
-- exclusively, chosen by backend, so that workers rarely collide.
--
-- Returns `is_allowed`.
-- Locks   one advisory lock of the class 1785881956 ('jred' in ASCII), until commit.
SELECT current_setting('transaction_isolation') = 'read committed'
    AND pg_try_advisory_xact_lock(1785881956, pg_backend_pid() & 15) AS is_allowed


-- dependencies/lock_cancellations: prevent dependents of failed jobs from being cancelled, until this transaction ends.
--
-- The first statement of a redrive. A dependent of a redriven job was then either cancelled earlier, and
-- find_dependents returns it, or it stays blocked.
--
-- Waits for transactions that are cancelling dependents, which never wait. See begin_cancellations.
--
-- Returns nothing useful.
-- Locks   the advisory locks of the class 1785881956 ('jred' in ASCII), shared, until commit.
SELECT pg_advisory_xact_lock_shared(1785881956, bucket.number)
FROM generate_series(0, 15) AS bucket (number)


-- dependencies/find_dependents: find the jobs that were cancelled, directly or transitively, because the given jobs failed.
--
-- ids      bigint[]  jobs that have just been redriven
-- without  bigint[]  dependents that cannot come back, so the search does not pass through them
-- limit    int       at least 1
--
-- Returns `id` of each. Jobs that were cancelled manually, were not needed or are an offboarded tenant's are not included.
-- Index   job_dependencies_parent, jobs_active_pkey, jobs_completed_pkey in every partition
WITH RECURSIVE dependents AS (
    SELECT given.id
    FROM unnest(%(ids)s::bigint[]) AS given (id)
    UNION
    SELECT child.job_id
    FROM dependents
    CROSS JOIN LATERAL unnest(
        ARRAY[
            dependents.id,
            coalesce(
                (SELECT jobs_active.batch_id FROM jobs_active WHERE jobs_active.id = dependents.id),
                (SELECT jobs_completed.batch_id FROM jobs_completed WHERE jobs_completed.id = dependents.id LIMIT 1)
            )
        ]
    ) AS parent (id)
    -- OFFSET 0 keeps this a lookup by parent. If the statistics say that the table is empty, a join would check
    -- every edge at every level.
    CROSS JOIN LATERAL (
        SELECT job_dependencies.job_id FROM job_dependencies WHERE job_dependencies.parent_id = parent.id OFFSET 0
    ) AS child
    WHERE (
            SELECT @is_cancelled_by_parents(jobs_completed) AND NOT @is_unneeded(jobs_completed) AND NOT @is_offboarded(jobs_completed)
            FROM jobs_completed
            WHERE jobs_completed.id = child.job_id
            LIMIT 1
        )
        AND child.job_id <> ALL (%(without)s::bigint[])
)
SELECT dependents.id
FROM dependents
WHERE dependents.id <> ALL (%(ids)s::bigint[])
LIMIT %(limit)s::integer


-- dependencies/find_unmet: find the jobs that their parents would cancel right after a redrive.
--
-- ids     bigint[]
-- manual  boolean   false to check only the jobs that were cancelled because of their parents
--
-- Returns `id` of each, and `failed_id`: a parent, or a member of a parent batch, that had to succeed and
-- did not. It is null if that job has left the history, or if the job needed a failure.
-- Index   jobs_active_pkey, jobs_completed_pkey in every partition
WITH settled AS MATERIALIZED (
    SELECT edge.job_id AS id
    FROM job_dependencies AS edge
    WHERE edge.job_id = ANY (%(ids)s::bigint[])
    GROUP BY edge.job_id
    HAVING NOT bool_or(@is_awaited(edge.parent_id))
        AND (
            SELECT %(manual)s::boolean OR @is_cancelled_by_parents(job)
            FROM jobs_completed AS job
            WHERE job.id = edge.job_id
            LIMIT 1
        )
)
SELECT verdict.id,
    verdict.failed_id
FROM (
    @verdicts(ARRAY(SELECT settled.id FROM settled))
) AS verdict
WHERE verdict.reason IS NOT NULL


-- dependencies/find_busy_fallbacks: find the jobs that can't be redriven, because a fallback is doing their work.
--
-- ids  bigint[]
--
-- Returns `id` of each, and `fallback_id`.
-- Index   jobs_active_pkey
SELECT released.id,
    released.fallback_id
FROM (
    @fallbacks(%(ids)s::bigint[])
) AS released
WHERE (SELECT @is_under_way(job) FROM jobs_active AS job WHERE job.id = released.fallback_id)


-- dependencies/lock_fallbacks: keep workers from claiming the fallbacks of jobs that are about to be redriven.
--
-- ids     bigint[]
-- caller  bigint    the job whose handler redrives, because a fallback may retry its own parent; or null
--
-- Runs after lock_cancellations, which covers the fallbacks that are still blocked on a parent.
--
-- Returns `id` of each job that can't be redriven, because its fallback is under way or locked.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH released AS MATERIALIZED (
    @fallbacks(%(ids)s::bigint[])
),
locked AS MATERIALIZED (
    SELECT job.id
    FROM jobs_active AS job
    WHERE job.id = ANY (ARRAY(SELECT released.fallback_id FROM released))
        AND NOT @is_under_way(job)
    FOR NO KEY UPDATE SKIP LOCKED
)
SELECT released.id
FROM released
WHERE released.fallback_id IS DISTINCT FROM %(caller)s::bigint
    AND released.fallback_id NOT IN (SELECT locked.id FROM locked)


-- dependencies/find_contended: find the jobs that a cancellation has missed because another session had locked them.
--
-- ids  bigint[]
--
-- Returns `id` of each, and `is_redriving`: it is a dependent, and another session has a redrive open. See lock_cancellations.
-- Index   jobs_active_pkey
SELECT missed.id,
    missed.is_dependent AND EXISTS (
        SELECT FROM pg_locks
        WHERE pg_locks.locktype = 'advisory'
            AND pg_locks.classid = 1785881956
            AND pg_locks.pid <> pg_backend_pid()
            AND pg_locks.database = (SELECT oid FROM pg_database WHERE datname = current_database())
    ) AS is_redriving
FROM (
    SELECT given.id,
        (SELECT true FROM job_dependencies AS edge WHERE edge.job_id = given.id LIMIT 1) IS NOT NULL AS is_dependent
    FROM unnest(%(ids)s::bigint[]) AS given (id)
) AS missed
WHERE @is_unfinished(missed.id)
    OR missed.is_dependent AND missed.id IN (SELECT job.id FROM @finished_rows(%(ids)s::bigint[]) AS job WHERE @is_cancelled_by_parents(job))


-- dependencies/read_parents: read the outcomes and results of a job's parents.
--
-- job_id  bigint
--
-- A batch contributes the members that were needed, from the history or from their saved outcomes.
--
-- Returns `id`, `name`, `status`, `result` (JSON text or null) and `error` of each, in any order.
-- The status is null if a job is no longer in the history and its outcome was not saved.
-- Index   jobs_completed_pkey; jobs_completed_batch in every partition
WITH edges AS MATERIALIZED (
    SELECT parent_id, is_batch, status, result, parent_name FROM job_dependencies WHERE job_id = %(job_id)s::bigint
)
SELECT coalesce(ended.id, edge.parent_id) AS id,
    coalesce(ended.job_name, edge.parent_name, '') AS name,
    coalesce(ended.status, edge.status) AS status,
    coalesce(ended.result, edge.result)::text AS result,
    ended.error_message AS error
FROM (SELECT parent_id, status, result, parent_name FROM edges WHERE NOT is_batch) AS edge
-- Unlike LEFT JOIN, this is never a nested loop, which would be quadratic in the number of parents.
FULL JOIN (
    SELECT parent.id AS parent_id, told.id, told.job_name, told.status, told.result, told.error_message
    FROM @finished_rows(ARRAY(SELECT parent_id FROM edges WHERE NOT is_batch)) AS parent
    CROSS JOIN LATERAL @reported_outcome(parent) AS told
) AS ended ON ended.parent_id = edge.parent_id
UNION ALL
SELECT outcome.id, outcome.job_name, outcome.status, outcome.result::text, outcome.error_message
FROM edges
CROSS JOIN LATERAL (
    @member_outcomes(edges.parent_id)
) AS outcome
WHERE edges.is_batch
    AND outcome.is_reported


-- dependencies/keep_parents: save the outcomes of parent jobs whose partition is about to be dropped.
--
-- starts_at  timestamptz  the partition's lower bound; null if unbounded
-- ends_at    timestamptz
--
-- Outcomes are also saved for finished dependents, because those may be redriven. Runs after
-- delete_dependencies, so that nothing is saved for dependents that are being dropped too.
--
-- For a batch, only a failure is saved: a single one determines the batch's outcome.
--
-- Returns `job_id` of each dependent.
-- Locks   job_dependencies rows, until commit.
-- Index   job_dependencies_parent
WITH successors AS (
    @keep_successors(
        (SELECT @outcome_columns(jobs_completed) FROM jobs_completed WHERE @is_in_partition(jobs_completed)),
        job_places.gate > @DEBOUNCE_GATE AND job_places.gate < @end_of_gates(@DEBOUNCE_GATE)
    )
)
UPDATE job_dependencies
SET status = parent.status,
    fingerprint = parent.fingerprint,
    result = parent.result,
    parent_name = parent.job_name
FROM (
    SELECT jobs_completed.id,
        jobs_completed.status,
        jobs_completed.fingerprint,
        jobs_completed.result,
        jobs_completed.job_name
    FROM jobs_completed
    WHERE @is_in_partition(jobs_completed)
    UNION ALL
    SELECT jobs_completed.batch_id,
        jobs_completed.status,
        jobs_completed.fingerprint,
        NULL,
        NULL
    FROM jobs_completed
    WHERE @is_in_partition(jobs_completed)
        AND @is_member(jobs_completed)
        AND @has_failed(jobs_completed)
) AS parent
WHERE job_dependencies.parent_id = parent.id
    AND job_dependencies.status IS NULL
RETURNING job_dependencies.job_id


-- dependencies/delete_dependencies: delete the dependencies of jobs whose partition is about to be dropped.
--
-- starts_at  timestamptz  the partition's lower bound; null if unbounded
-- ends_at    timestamptz
--
-- Returns `job_id` of each dependency.
-- Locks   job_dependencies rows, until commit.
DELETE FROM job_dependencies
USING jobs_completed
WHERE jobs_completed.id = job_dependencies.job_id
    AND @is_in_partition(jobs_completed)
RETURNING job_dependencies.job_id
