CREATE TABLE callboard_cluster (
        one INTEGER PRIMARY KEY CHECK (one = 1),
        cluster_id TEXT NOT NULL,
        number INTEGER NOT NULL,
        owner TEXT NOT NULL, handle TEXT NOT NULL,
        machine TEXT NOT NULL, start_s REAL NOT NULL, ttl_s REAL NOT NULL,
        lock_number INTEGER NOT NULL,
        members_version INTEGER NOT NULL,
        message_bytes INTEGER NOT NULL
    ) STRICT;

INSERT INTO "callboard_cluster" VALUES(1,lower(hex(randomblob(16))),0,'','','',0.0,0.0,0,0,0);

CREATE TABLE callboard_cluster_locks (
        key TEXT PRIMARY KEY,
        holder TEXT NOT NULL, number INTEGER NOT NULL,
        machine TEXT NOT NULL, start_s REAL NOT NULL, ttl_s REAL NOT NULL
    ) STRICT, WITHOUT ROWID;

CREATE TABLE callboard_cluster_messages (
        n INTEGER PRIMARY KEY AUTOINCREMENT,
        machine TEXT NOT NULL, sent_s REAL NOT NULL,
        body BLOB NOT NULL
    ) STRICT;

CREATE TABLE callboard_cluster_nodes (
        boot_id TEXT PRIMARY KEY,
        node TEXT NOT NULL, host TEXT NOT NULL, pid INTEGER NOT NULL, version TEXT NOT NULL, socket TEXT NOT NULL,
        started_ms INTEGER NOT NULL,
        machine TEXT NOT NULL, start_s REAL NOT NULL, ttl_s REAL NOT NULL
    ) STRICT, WITHOUT ROWID;

CREATE TABLE callboard_desired (
        queue TEXT NOT NULL, node TEXT NOT NULL, slots INTEGER NOT NULL, ordered INTEGER NOT NULL DEFAULT 0,
        PRIMARY KEY (queue, node)
    ) STRICT, WITHOUT ROWID;

CREATE TABLE callboard_draining (node TEXT PRIMARY KEY) STRICT, WITHOUT ROWID;

CREATE TABLE callboard_gated (
        id TEXT PRIMARY KEY, version INTEGER NOT NULL, line TEXT NOT NULL, place INTEGER NOT NULL, about BLOB NOT NULL
    ) STRICT, WITHOUT ROWID;

CREATE TABLE callboard_held (
        session INTEGER NOT NULL, queue TEXT NOT NULL, held INTEGER NOT NULL,
        PRIMARY KEY (session, queue)
    ) STRICT, WITHOUT ROWID;

CREATE TABLE callboard_jobs (
        n INTEGER PRIMARY KEY,
        id TEXT NOT NULL UNIQUE,
        queue TEXT NOT NULL,
        state INTEGER NOT NULL CHECK (state BETWEEN 0 AND 7),
        step INTEGER NOT NULL DEFAULT 0 CHECK (step BETWEEN 0 AND 1),
        losses INTEGER NOT NULL DEFAULT 0,
        attempts INTEGER NOT NULL DEFAULT 0,
        epoch INTEGER, seq INTEGER,
        session INTEGER,
        outcome INTEGER,
        cancel INTEGER NOT NULL DEFAULT 0,
        has_failed_hook INTEGER NOT NULL,
        priority INTEGER NOT NULL,
        rank INTEGER NOT NULL,
        due_ms INTEGER NOT NULL,
        pushed_ms INTEGER NOT NULL,
        finished_ms INTEGER,
        name TEXT NOT NULL,
        max_attempts INTEGER,
        timeout_s REAL,
        backoff BLOB CHECK (backoff IS NULL OR length(backoff) = 32),
        unique_key TEXT,
        body BLOB NOT NULL,
        error BLOB
    , doubts INTEGER NOT NULL DEFAULT 0, once INTEGER NOT NULL DEFAULT 0, unique_until INTEGER NOT NULL DEFAULT 1, expires_ms INTEGER, result_ttl_ms INTEGER NOT NULL DEFAULT 3600000, assigned_ms INTEGER, taken_ms INTEGER, started_ms INTEGER, node TEXT, awaited INTEGER NOT NULL DEFAULT 0, progress_fraction REAL, progress_message TEXT, progress_ms INTEGER, result_until_ms INTEGER, result BLOB, history BLOB, remembered BLOB) STRICT;

CREATE TABLE callboard_keys (
        unique_key TEXT PRIMARY KEY, id TEXT NOT NULL, until_ms INTEGER
    ) STRICT, WITHOUT ROWID;

CREATE TABLE callboard_limits (
        name TEXT PRIMARY KEY, running INTEGER, rate INTEGER, per_s REAL, spent BLOB
    ) STRICT, WITHOUT ROWID;

CREATE TABLE callboard_minutes (
        minute INTEGER NOT NULL, part TEXT NOT NULL, data BLOB NOT NULL,
        PRIMARY KEY (minute, part)
    ) STRICT, WITHOUT ROWID;

CREATE TABLE callboard_news (
        n INTEGER PRIMARY KEY AUTOINCREMENT, id TEXT NOT NULL, state INTEGER NOT NULL, data BLOB
    ) STRICT;

CREATE TABLE callboard_notes (
        kind TEXT NOT NULL, id TEXT NOT NULL, version INTEGER NOT NULL, line TEXT NOT NULL, place INTEGER NOT NULL,
        data BLOB NOT NULL,
        PRIMARY KEY (id, kind)
    ) STRICT;

CREATE TABLE callboard_plans (
        id TEXT PRIMARY KEY, version INTEGER NOT NULL, plan BLOB NOT NULL, look_ms INTEGER NOT NULL
    ) STRICT;

CREATE TABLE callboard_pools (
        session INTEGER NOT NULL, pool TEXT NOT NULL, position INTEGER NOT NULL,
        queues TEXT NOT NULL, slots INTEGER NOT NULL, capacity INTEGER NOT NULL,
        PRIMARY KEY (session, pool)
    ) STRICT, WITHOUT ROWID;

CREATE TABLE callboard_queues (
        queue TEXT PRIMARY KEY,
        delayed INTEGER NOT NULL DEFAULT 0,
        ready INTEGER NOT NULL DEFAULT 0,
        assigned INTEGER NOT NULL DEFAULT 0,
        running INTEGER NOT NULL DEFAULT 0,
        failed INTEGER NOT NULL DEFAULT 0,
        finished INTEGER NOT NULL DEFAULT 0,
        completed INTEGER NOT NULL DEFAULT 0,
        cancelled INTEGER NOT NULL DEFAULT 0,
        paused INTEGER NOT NULL DEFAULT 0,
        idle INTEGER NOT NULL DEFAULT 1,
        aging_ms INTEGER
    , max_depth INTEGER) STRICT, WITHOUT ROWID;

CREATE TABLE callboard_results (
        step TEXT NOT NULL, place INTEGER NOT NULL, data BLOB NOT NULL,
        PRIMARY KEY (step, place)
    ) STRICT, WITHOUT ROWID;

CREATE TABLE callboard_schedules (
        name TEXT PRIMARY KEY, cron TEXT NOT NULL, timezone TEXT NOT NULL, missed TEXT NOT NULL, window_s REAL NOT NULL,
        job BLOB NOT NULL, last_tick_ms INTEGER NOT NULL, version INTEGER NOT NULL
    ) STRICT, WITHOUT ROWID;

CREATE TABLE callboard_schema (
    version_num VARCHAR(32) NOT NULL,
    CONSTRAINT callboard_schema_pkc PRIMARY KEY (version_num)
);

INSERT INTO "callboard_schema" VALUES('0011');

CREATE TABLE callboard_sessions (
        session INTEGER PRIMARY KEY AUTOINCREMENT,
        node TEXT NOT NULL, boot_id TEXT NOT NULL, host TEXT NOT NULL, pid INTEGER NOT NULL, version TEXT NOT NULL,
        socket TEXT NOT NULL, started_ms INTEGER NOT NULL,
        counter INTEGER NOT NULL, ttl_s REAL NOT NULL, alone INTEGER NOT NULL DEFAULT 0,
        opened_ms INTEGER NOT NULL, ended_ms INTEGER, ended_reason TEXT
    , known TEXT) STRICT;

CREATE TABLE callboard_store (
        one INTEGER PRIMARY KEY CHECK (one = 1),
        schema_version INTEGER NOT NULL,
        store_id TEXT NOT NULL,
        epoch INTEGER NOT NULL, owner TEXT NOT NULL,
        cluster_id TEXT NOT NULL, backend TEXT NOT NULL, term_number INTEGER NOT NULL,
        seq INTEGER NOT NULL,
        waiting INTEGER NOT NULL,
        boot_id TEXT NOT NULL, boot_s REAL NOT NULL, wall_s REAL NOT NULL,
        step_s REAL, step_since_s REAL NOT NULL
    ) STRICT;

INSERT INTO "callboard_store" VALUES(1,2,lower(hex(randomblob(16))),0,'','','',0,0,0,'none',0.0,0.0,NULL,0.0);

CREATE INDEX callboard_jobs_ready ON callboard_jobs (queue, rank) WHERE state = 1 AND losses < 2;

CREATE INDEX callboard_jobs_isolated ON callboard_jobs (queue, rank) WHERE state = 1 AND losses >= 2;

CREATE INDEX callboard_jobs_delayed ON callboard_jobs (due_ms) WHERE state = 0;

CREATE INDEX callboard_jobs_held ON callboard_jobs (session, state) WHERE state IN (2, 3);

CREATE INDEX callboard_jobs_over ON callboard_jobs (state, finished_ms) WHERE state >= 4;

CREATE UNIQUE INDEX callboard_sessions_live ON callboard_sessions (node) WHERE ended_ms IS NULL;

CREATE INDEX callboard_jobs_alone ON callboard_jobs (session) WHERE state IN (2, 3) AND losses >= 2;

CREATE INDEX callboard_jobs_expires ON callboard_jobs (expires_ms)
        WHERE expires_ms IS NOT NULL AND state IN (0, 1) AND step = 0;

CREATE INDEX callboard_jobs_results ON callboard_jobs (result_until_ms) WHERE result IS NOT NULL;

CREATE INDEX callboard_keys_until ON callboard_keys (until_ms) WHERE until_ms IS NOT NULL;

CREATE INDEX callboard_plans_look ON callboard_plans (look_ms);

CREATE INDEX callboard_gated_line ON callboard_gated (line, place, id);

CREATE INDEX callboard_notes_line ON callboard_notes (kind, line, place, id);
