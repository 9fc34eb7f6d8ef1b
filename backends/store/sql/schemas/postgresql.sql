-- callboard's tables on PostgreSQL. Rows that change often have room in their page (fillfactor).

-- One row. It fences the leader's operations (epoch, owner). schema_version is the oldest version that may work here: each
-- transaction reads it.
CREATE TABLE callboard_store (
    one integer PRIMARY KEY CHECK (one = 1),
    schema_version integer NOT NULL,
    store_id text NOT NULL,
    epoch bigint NOT NULL, owner text COLLATE "C" NOT NULL,
    cluster_id text COLLATE "C" NOT NULL, backend text COLLATE "C" NOT NULL, term_number bigint NOT NULL
) WITH (fillfactor = 50);
INSERT INTO callboard_store VALUES (1, {needs}, replace(gen_random_uuid()::text, '-', ''), 0, '', '', '', 0);

-- Whether the leader awaits a notification. Kept apart from the fence row.
CREATE TABLE callboard_bell (one integer PRIMARY KEY CHECK (one = 1), waiting integer NOT NULL) WITH (fillfactor = 50);
INSERT INTO callboard_bell VALUES (1, 0);

-- The numbers of batches and assignments never go back.
CREATE SEQUENCE callboard_packs_n;
CREATE SEQUENCE callboard_hands_n;

-- Batches: jobs that were pushed together and differ only in id and body. A single job is a batch of one. Each
-- job is in exactly one of waits, hands and ends: that is its state.
--   pack     grows with each push                  id       of a batch of one the job's, else its jobs' head and a `*`
--   due_ms   at the push; 0: at no time            at       0
--   gate     its keys and tenant, if it has some   options  see core/storage/batches.py
--   jobs     0: a placeholder that reserves its head, because jobs with that head were pushed singly
--   bodies   see core/storage/batches.py; a job's is empty once it is forgotten, or its room was needed
CREATE TABLE callboard_packs (
    pack bigint PRIMARY KEY,
    due_ms bigint NOT NULL, pushed_ms bigint NOT NULL, expires_ms bigint,
    at integer NOT NULL, jobs integer NOT NULL, priority integer NOT NULL,
    id text COLLATE "C" NOT NULL, queue text COLLATE "C" NOT NULL, name text COLLATE "C" NOT NULL,
    unique_key text COLLATE "C", gate bytea, options bytea NOT NULL, bodies bytea NOT NULL
) WITH (autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_threshold = 5000);
CREATE UNIQUE INDEX callboard_packs_id ON callboard_packs (id, at);

-- Waiting ranges: a batch's jobs from first up to, but without, till. core/storage/wait_lists.py names the lists (line)
-- and their positions (place). A range here that can expire has a key-value entry of kind 'expires' (id: the
-- ref of its last job; line: ''; place: the instant).
CREATE TABLE callboard_waits (
    place bigint NOT NULL, pack bigint NOT NULL, till integer NOT NULL, first integer NOT NULL,
    line text COLLATE "C" NOT NULL,
    PRIMARY KEY (pack, till)
) WITH (
    fillfactor = 90, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0, autovacuum_analyze_scale_factor = 0.05, autovacuum_analyze_threshold = 5000
);
-- Its condition always holds. It keeps a plan that was made while the table was empty from searching it for batches.
CREATE INDEX callboard_waits_line ON callboard_waits (line, place, pack, till) WHERE line IS NOT NULL;

-- Assigned ranges. A job's token is (epoch, hand * 4096 + its index). The parts of a split range share `hand`.
--   taken_ms     NULL: assigned, else running      started_ms  the start mark of all its jobs
--   plain        1: no job of it has a row in lives, a unique key or a key spec
--   alone        1: its job must run alone
CREATE TABLE callboard_hands (
    hand bigint NOT NULL,
    session bigint NOT NULL, epoch bigint NOT NULL, pack bigint NOT NULL,
    assigned_ms bigint NOT NULL, taken_ms bigint, started_ms bigint,
    first integer NOT NULL, till integer NOT NULL,
    plain smallint NOT NULL, alone smallint NOT NULL,
    queue text COLLATE "C" NOT NULL, pool text COLLATE "C" NOT NULL,
    PRIMARY KEY (pack, till)
) WITH (
    fillfactor = 50, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 500,
    autovacuum_vacuum_cost_delay = 0, autovacuum_analyze_scale_factor = 0.05, autovacuum_analyze_threshold = 5000
);
CREATE INDEX callboard_hands_session ON callboard_hands (session);
CREATE INDEX callboard_hands_alone ON callboard_hands (session) WHERE alone = 1;

-- Ended ranges. States: 4 completed, 5 failed, 6 cancelled, 7 forgotten (only the id is known).
--   freed    1: forgotten by a purge or an operator, so a new job may have the id
--   epoch, hand, hand_place  the last token, NULL: none; a job's index is added to hand_place, which is 0 unless migrated
--   outcome  the node's report of that run (OutcomeKind), which it may repeat; NULL: none
--   node, assigned_ms, taken_ms, started_ms  of that run
--   results  NULL, and results_until_ms too, where there are none or they are over
--   results_first, results_till  the jobs that they belong to (core/storage/batches.py); NULL: one bare result
CREATE TABLE callboard_ends (
    pack bigint NOT NULL, finished_ms bigint NOT NULL,
    epoch bigint, hand bigint, assigned_ms bigint, taken_ms bigint, started_ms bigint, results_until_ms bigint,
    first integer NOT NULL, till integer NOT NULL,
    state smallint NOT NULL CHECK (state BETWEEN 4 AND 7), freed smallint NOT NULL DEFAULT 0,
    hand_place smallint, outcome smallint, results_first smallint, results_till smallint,
    node text COLLATE "C", results bytea,
    PRIMARY KEY (pack, till)
) WITH (
    fillfactor = 100, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0, autovacuum_analyze_scale_factor = 0.05, autovacuum_analyze_threshold = 5000
);
-- A condition as for waits.
CREATE INDEX callboard_ends_over ON callboard_ends (state, finished_ms, pack, till) WHERE state IS NOT NULL;
CREATE INDEX callboard_ends_results ON callboard_ends (results_until_ms) WHERE results_until_ms IS NOT NULL;

-- A job that differs from its batch. One without a row here has the batch's due_ms and 0 in all counts, but for the one
-- attempt in which it completed. A job with a row here is a range of one, whose lock also guards this row.
--   step     0 its handle() is to run, 1 its failed()
--   flags    1 its run is asked to stop, 2 somebody awaits its end, 4 it has entries (core/kv/kinds.py), 8 it does not
--            expire any more
--   epoch to started_ms  its last run, as in ends; they count while it waits
CREATE TABLE callboard_lives (
    pack bigint NOT NULL, due_ms bigint NOT NULL,
    epoch bigint, hand bigint, assigned_ms bigint, taken_ms bigint, started_ms bigint,
    place integer NOT NULL,
    attempts integer NOT NULL DEFAULT 0, losses integer NOT NULL DEFAULT 0, doubts integer NOT NULL DEFAULT 0,
    flags integer NOT NULL DEFAULT 0, step smallint NOT NULL DEFAULT 0 CHECK (step BETWEEN 0 AND 1),
    hand_place smallint, outcome smallint,
    node text COLLATE "C", error bytea, history bytea,
    PRIMARY KEY (pack, place)
) WITH (fillfactor = 80);

-- Which job holds a unique key: the primary key decides a race. It names the job by id: a key is taken before the batch
-- has a number, and one that is held for a period outlives the batch.
CREATE TABLE callboard_keys (unique_key text COLLATE "C" PRIMARY KEY, id text COLLATE "C" NOT NULL, until_ms bigint);
CREATE INDEX callboard_keys_until ON callboard_keys (until_ms) WHERE until_ms IS NOT NULL;

-- A queue's settings. standing: the waiting leader's rules for direct dispatch.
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

-- The change feed: changes to workflows and limited jobs that the leader has not read.
CREATE TABLE callboard_news (
    n bigint GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY, id text COLLATE "C" NOT NULL, state smallint NOT NULL,
    data bytea
);

-- Key-value entries, for limits, workflows, cron, the cluster. The key begins with the id and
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
