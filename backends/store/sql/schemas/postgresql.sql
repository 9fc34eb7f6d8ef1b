-- callboard's tables on PostgreSQL. Rows that change often have room in their page (fillfactor).

-- One row. It fences the leader's acts (epoch, owner). schema_version is the oldest version that may work here: each
-- transaction reads it.
CREATE TABLE callboard_store (
    one integer PRIMARY KEY CHECK (one = 1),
    schema_version integer NOT NULL,
    store_id text NOT NULL,
    epoch bigint NOT NULL, owner text COLLATE "C" NOT NULL,
    cluster_id text COLLATE "C" NOT NULL, backend text COLLATE "C" NOT NULL, term_number bigint NOT NULL
) WITH (fillfactor = 50);
INSERT INTO callboard_store VALUES (1, {needs}, replace(gen_random_uuid()::text, '-', ''), 0, '', '', '', 0);

-- Whether the leader waits for a ring: apart from the row that fences it.
CREATE TABLE callboard_bell (one integer PRIMARY KEY CHECK (one = 1), waiting integer NOT NULL) WITH (fillfactor = 50);
INSERT INTO callboard_bell VALUES (1, 0);

-- The numbers of tokens and of jobs' rows never go back.
CREATE SEQUENCE callboard_tokens;
CREATE SEQUENCE callboard_jobs_n;

-- States: 0 delayed, 1 ready, 2 assigned, 3 running, 4 completed, 5 failed, 6 cancelled, 7 forgotten.
CREATE TABLE callboard_jobs (
    n bigint PRIMARY KEY,
    epoch bigint, seq bigint, session bigint,
    rank bigint NOT NULL, due_ms bigint NOT NULL, pushed_ms bigint NOT NULL, finished_ms bigint,
    timeout_s double precision,
    priority integer NOT NULL,
    losses integer NOT NULL DEFAULT 0,
    attempts integer NOT NULL DEFAULT 0,
    max_attempts bigint,
    state smallint NOT NULL CHECK (state BETWEEN 0 AND 7),
    step smallint NOT NULL DEFAULT 0 CHECK (step BETWEEN 0 AND 1),
    outcome smallint,
    cancel smallint NOT NULL DEFAULT 0,
    has_failed_hook smallint NOT NULL,
    id text COLLATE "C" NOT NULL,
    queue text COLLATE "C" NOT NULL,
    name text COLLATE "C" NOT NULL,
    unique_key text COLLATE "C",
    backoff bytea CHECK (backoff IS NULL OR length(backoff) = 32),
    body bytea NOT NULL,
    error bytea,
    doubts integer NOT NULL DEFAULT 0,
    once smallint NOT NULL DEFAULT 0,
    unique_until smallint NOT NULL DEFAULT 1,
    awaited smallint NOT NULL DEFAULT 0,
    expires_ms bigint,
    result_ttl_ms bigint NOT NULL DEFAULT 3600000,
    assigned_ms bigint, taken_ms bigint, started_ms bigint,
    node text COLLATE "C",
    progress_fraction double precision, progress_message text, progress_ms bigint,
    result_until_ms bigint, result bytea,
    history bytea,
    remembered bytea
) WITH (
    autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 5000, autovacuum_vacuum_cost_delay = 0,
    autovacuum_analyze_scale_factor = 0.05, autovacuum_analyze_threshold = 5000
);
CREATE UNIQUE INDEX callboard_jobs_id ON callboard_jobs (id);
-- Partial indexes keep each hot path as small as what waits on it.
CREATE INDEX callboard_jobs_ready ON callboard_jobs (queue, rank, n) WHERE state = 1 AND losses < 2;
CREATE INDEX callboard_jobs_isolated ON callboard_jobs (queue, rank, n) WHERE state = 1 AND losses >= 2;
CREATE INDEX callboard_jobs_delayed ON callboard_jobs (due_ms, n) WHERE state = 0;
CREATE INDEX callboard_jobs_held ON callboard_jobs (session, state) WHERE state IN (2, 3);
CREATE INDEX callboard_jobs_over ON callboard_jobs (state, finished_ms, n) WHERE state >= 4;
CREATE INDEX callboard_jobs_alone ON callboard_jobs (session) WHERE state IN (2, 3) AND losses >= 2;
CREATE INDEX callboard_jobs_expires ON callboard_jobs (expires_ms)
    WHERE expires_ms IS NOT NULL AND state IN (0, 1) AND step = 0;
CREATE INDEX callboard_jobs_results ON callboard_jobs (result_until_ms) WHERE result IS NOT NULL;

-- Which job holds a unique key: the primary key decides a race.
CREATE TABLE callboard_keys (unique_key text COLLATE "C" PRIMARY KEY, id text COLLATE "C" NOT NULL, until_ms bigint);
CREATE INDEX callboard_keys_until ON callboard_keys (until_ms) WHERE until_ms IS NOT NULL;

-- A queue's settings. standing: the order that a waiting leader has left for the next push.
CREATE TABLE callboard_queues (
    queue text COLLATE "C" PRIMARY KEY,
    paused integer NOT NULL DEFAULT 0,
    idle integer NOT NULL DEFAULT 1,
    aging_ms bigint,
    max_depth bigint,
    standing text
) WITH (fillfactor = 50);

-- A queue's counters, spread over rows so that those who push do not wait for each other.
CREATE TABLE callboard_counts (
    queue text COLLATE "C" NOT NULL, shard integer NOT NULL,
    delayed bigint NOT NULL, ready bigint NOT NULL, assigned bigint NOT NULL, running bigint NOT NULL,
    failed bigint NOT NULL, finished bigint NOT NULL, completed bigint NOT NULL, cancelled bigint NOT NULL,
    PRIMARY KEY (queue, shard)
) WITH (fillfactor = 20, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 500);

-- A node's time at work; each beat raises its counter. known: the jobs that its app defines.
CREATE TABLE callboard_sessions (
    session bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    started_ms bigint NOT NULL, counter bigint NOT NULL, ttl_s double precision NOT NULL,
    opened_ms bigint NOT NULL, ended_ms bigint,
    pid bigint NOT NULL,
    node text COLLATE "C" NOT NULL, boot_id text COLLATE "C" NOT NULL, host text NOT NULL, version text NOT NULL,
    socket text NOT NULL,
    ended_reason text,
    known text,
    heard_ms bigint
) WITH (fillfactor = 50);
CREATE UNIQUE INDEX callboard_sessions_live ON callboard_sessions (node) WHERE ended_ms IS NULL;

-- A session's slots, and the queues that they serve.
CREATE TABLE callboard_pools (
    session bigint NOT NULL, pool text COLLATE "C" NOT NULL, position integer NOT NULL,
    queues text NOT NULL, slots integer NOT NULL, capacity integer NOT NULL,
    PRIMARY KEY (session, pool)
);

-- How many jobs of each queue a session has: what it got and what it gave back are two rows.
CREATE TABLE callboard_held (
    session bigint NOT NULL, queue text COLLATE "C" NOT NULL, side integer NOT NULL, held bigint NOT NULL,
    PRIMARY KEY (session, queue, side)
) WITH (fillfactor = 20, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 500);

-- What the leader has yet to hear of workflows and limits.
CREATE TABLE callboard_news (
    n bigint GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY, id text COLLATE "C" NOT NULL, state smallint NOT NULL,
    data bytea
);

-- Rows beside the jobs, for all that few jobs need: limits, workflows, cron, the cluster. The key begins with the id and
-- the index with the kind, so that no planner takes one for the other.
CREATE TABLE callboard_notes (
    kind text COLLATE "C" NOT NULL, id text COLLATE "C" NOT NULL, version bigint NOT NULL,
    line text COLLATE "C" NOT NULL, place bigint NOT NULL, data bytea NOT NULL,
    PRIMARY KEY (id, kind)
);
CREATE INDEX callboard_notes_line ON callboard_notes (kind, line, place, id);

-- The version of these tables.
CREATE TABLE callboard_schema (version_num varchar(32) NOT NULL PRIMARY KEY);
INSERT INTO callboard_schema VALUES ('{version}');
