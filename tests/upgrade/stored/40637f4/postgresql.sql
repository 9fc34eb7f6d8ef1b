SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE public.callboard_bell (
    one integer NOT NULL,
    waiting integer NOT NULL,
    CONSTRAINT callboard_bell_one_check CHECK ((one = 1))
)
WITH (fillfactor='50');
CREATE TABLE public.callboard_cluster (
    one integer NOT NULL,
    cluster_id text NOT NULL,
    number bigint NOT NULL,
    owner text NOT NULL,
    handle text NOT NULL,
    start_s double precision NOT NULL,
    ttl_s double precision NOT NULL,
    lock_number bigint NOT NULL,
    members_version bigint NOT NULL,
    CONSTRAINT callboard_cluster_one_check CHECK ((one = 1))
)
WITH (fillfactor='10');
CREATE TABLE public.callboard_cluster_locks (
    name text NOT NULL COLLATE pg_catalog."C",
    holder text NOT NULL COLLATE pg_catalog."C",
    number bigint NOT NULL,
    start_s double precision NOT NULL,
    ttl_s double precision NOT NULL
);
CREATE TABLE public.callboard_cluster_messages (
    n bigint NOT NULL,
    total bigint NOT NULL,
    sent_s double precision NOT NULL,
    body bytea NOT NULL
);
CREATE TABLE public.callboard_cluster_nodes (
    boot_id text NOT NULL COLLATE pg_catalog."C",
    node text NOT NULL COLLATE pg_catalog."C",
    host text NOT NULL,
    pid bigint NOT NULL,
    version text NOT NULL,
    socket text NOT NULL,
    started_ms bigint NOT NULL,
    start_s double precision NOT NULL,
    ttl_s double precision NOT NULL
)
WITH (fillfactor='50');
CREATE TABLE public.callboard_cluster_sent (
    one integer NOT NULL,
    number bigint NOT NULL,
    total bigint NOT NULL,
    CONSTRAINT callboard_cluster_sent_one_check CHECK ((one = 1))
)
WITH (fillfactor='10');
CREATE TABLE public.callboard_counts (
    queue text NOT NULL COLLATE pg_catalog."C",
    shard integer NOT NULL,
    delayed bigint NOT NULL,
    ready bigint NOT NULL,
    assigned bigint NOT NULL,
    running bigint NOT NULL,
    failed bigint NOT NULL,
    finished bigint NOT NULL,
    completed bigint NOT NULL,
    cancelled bigint NOT NULL
)
WITH (fillfactor='20', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='500');
CREATE TABLE public.callboard_desired (
    queue text NOT NULL COLLATE pg_catalog."C",
    node text NOT NULL COLLATE pg_catalog."C",
    slots integer NOT NULL,
    ordered bigint DEFAULT 0 NOT NULL
);
CREATE TABLE public.callboard_draining (
    node text NOT NULL COLLATE pg_catalog."C"
);
CREATE TABLE public.callboard_gated (
    id text NOT NULL COLLATE pg_catalog."C",
    version bigint NOT NULL,
    line text NOT NULL COLLATE pg_catalog."C",
    place bigint NOT NULL,
    about bytea NOT NULL
);
CREATE TABLE public.callboard_held (
    session bigint NOT NULL,
    queue text NOT NULL COLLATE pg_catalog."C",
    side integer NOT NULL,
    held bigint NOT NULL
)
WITH (fillfactor='20', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='500');
CREATE TABLE public.callboard_jobs (
    n bigint NOT NULL,
    epoch bigint,
    seq bigint,
    session bigint,
    rank bigint NOT NULL,
    due_ms bigint NOT NULL,
    pushed_ms bigint NOT NULL,
    finished_ms bigint,
    timeout_s double precision,
    priority integer NOT NULL,
    losses integer DEFAULT 0 NOT NULL,
    attempts integer DEFAULT 0 NOT NULL,
    max_attempts bigint,
    state smallint NOT NULL,
    step smallint DEFAULT 0 NOT NULL,
    outcome smallint,
    cancel smallint DEFAULT 0 NOT NULL,
    has_failed_hook smallint NOT NULL,
    id text NOT NULL COLLATE pg_catalog."C",
    queue text NOT NULL COLLATE pg_catalog."C",
    name text NOT NULL COLLATE pg_catalog."C",
    unique_key text COLLATE pg_catalog."C",
    backoff bytea,
    body bytea NOT NULL,
    error bytea,
    doubts integer DEFAULT 0 NOT NULL,
    once smallint DEFAULT 0 NOT NULL,
    unique_until smallint DEFAULT 1 NOT NULL,
    awaited smallint DEFAULT 0 NOT NULL,
    expires_ms bigint,
    result_ttl_ms bigint DEFAULT 3600000 NOT NULL,
    assigned_ms bigint,
    taken_ms bigint,
    started_ms bigint,
    node text COLLATE pg_catalog."C",
    progress_fraction double precision,
    progress_message text,
    progress_ms bigint,
    result_until_ms bigint,
    result bytea,
    history bytea,
    remembered bytea,
    CONSTRAINT callboard_jobs_backoff_check CHECK (((backoff IS NULL) OR (length(backoff) = 32))),
    CONSTRAINT callboard_jobs_state_check CHECK (((state >= 0) AND (state <= 7))),
    CONSTRAINT callboard_jobs_step_check CHECK (((step >= 0) AND (step <= 1)))
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='5000', autovacuum_vacuum_cost_delay='0', autovacuum_analyze_scale_factor='0.05', autovacuum_analyze_threshold='5000');
CREATE SEQUENCE public.callboard_jobs_n
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE public.callboard_keys (
    unique_key text NOT NULL COLLATE pg_catalog."C",
    id text NOT NULL COLLATE pg_catalog."C",
    until_ms bigint
);
CREATE TABLE public.callboard_limits (
    name text NOT NULL COLLATE pg_catalog."C",
    running bigint,
    rate bigint,
    per_s double precision,
    spent bytea
);
CREATE TABLE public.callboard_minutes (
    minute bigint NOT NULL,
    part text NOT NULL COLLATE pg_catalog."C",
    data bytea NOT NULL
);
CREATE TABLE public.callboard_news (
    n bigint NOT NULL,
    id text NOT NULL COLLATE pg_catalog."C",
    state smallint NOT NULL,
    data bytea
);
ALTER TABLE public.callboard_news ALTER COLUMN n ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME public.callboard_news_n_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE public.callboard_plans (
    id text NOT NULL COLLATE pg_catalog."C",
    version bigint NOT NULL,
    plan bytea NOT NULL,
    look_ms bigint NOT NULL
);
CREATE TABLE public.callboard_pools (
    session bigint NOT NULL,
    pool text NOT NULL COLLATE pg_catalog."C",
    "position" integer NOT NULL,
    queues text NOT NULL,
    slots integer NOT NULL,
    capacity integer NOT NULL
);
CREATE TABLE public.callboard_queues (
    queue text NOT NULL COLLATE pg_catalog."C",
    paused integer DEFAULT 0 NOT NULL,
    idle integer DEFAULT 1 NOT NULL,
    aging_ms bigint,
    max_depth bigint,
    standing text
)
WITH (fillfactor='50');
CREATE TABLE public.callboard_results (
    step text NOT NULL COLLATE pg_catalog."C",
    place bigint NOT NULL,
    data bytea NOT NULL
);
CREATE TABLE public.callboard_schedules (
    name text NOT NULL COLLATE pg_catalog."C",
    cron text NOT NULL,
    timezone text NOT NULL,
    missed text NOT NULL,
    window_s double precision NOT NULL,
    job bytea NOT NULL,
    last_tick_ms bigint NOT NULL,
    version bigint NOT NULL
);
CREATE TABLE public.callboard_schema (
    version_num character varying(32) NOT NULL
);
CREATE TABLE public.callboard_sessions (
    session bigint NOT NULL,
    started_ms bigint NOT NULL,
    counter bigint NOT NULL,
    ttl_s double precision NOT NULL,
    opened_ms bigint NOT NULL,
    ended_ms bigint,
    pid bigint NOT NULL,
    node text NOT NULL COLLATE pg_catalog."C",
    boot_id text NOT NULL COLLATE pg_catalog."C",
    host text NOT NULL,
    version text NOT NULL,
    socket text NOT NULL,
    ended_reason text,
    known text,
    heard_ms bigint
)
WITH (fillfactor='50');
ALTER TABLE public.callboard_sessions ALTER COLUMN session ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME public.callboard_sessions_session_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE public.callboard_store (
    one integer NOT NULL,
    schema_version integer NOT NULL,
    store_id text NOT NULL,
    epoch bigint NOT NULL,
    owner text NOT NULL COLLATE pg_catalog."C",
    cluster_id text NOT NULL COLLATE pg_catalog."C",
    backend text NOT NULL COLLATE pg_catalog."C",
    term_number bigint NOT NULL,
    CONSTRAINT callboard_store_one_check CHECK ((one = 1))
)
WITH (fillfactor='50');
CREATE SEQUENCE public.callboard_tokens
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
INSERT INTO public.callboard_bell VALUES (1, 0);
INSERT INTO public.callboard_cluster VALUES (1, '56a92e7d539b4e37b31128c7c318579c', 1, 'bc5e5fa3100597ba.82746ab6b68eede4.20565.1387022', '494a658b0ebee3a60f8ae219c5b76e0f', 1798236750.164517, 2, 0, 9);
INSERT INTO public.callboard_cluster_messages VALUES (1, 0, 1798236716.823017, '\x9401a0c400c4809ad9203536613932653764353339623465333762333131323863376333313835373963d92f626335653566613331303035393762612e383237343661623662363865656465342e32303536352e31333837303232cf0006637c9cba6b26a000a0cb00000000000000000001c413926482a5676976656ec0a77769746e657373a0');
INSERT INTO public.callboard_cluster_nodes VALUES ('24711b65b7d5cc2f.82746ab6b68eede4.21959.1391339', 'node-3', 'shop.example', 21959, '0.2.0.dev0', '/tmp/shop-9fzl_zb2/callboard/nodes/node-3-d89f2cf37dc1.sock', 1798236734995, 1798236750.332258, 1);
INSERT INTO public.callboard_cluster_nodes VALUES ('63f8ec752e124166.82746ab6b68eede4.21579.1390225', 'node-2', 'shop.example', 21579, '0.2.0.dev0', '/tmp/shop-9fzl_zb2/callboard/nodes/node-2-492ee7e84252.sock', 1798236724519, 1798236749.690566, 1);
INSERT INTO public.callboard_cluster_nodes VALUES ('bc5e5fa3100597ba.82746ab6b68eede4.20565.1387022', 'node-1', 'shop.example', 20565, '0.2.0.dev0', '/tmp/shop-9fzl_zb2/callboard/nodes/node-1-f15e7f8d2828.sock', 1798236689635, 1798236750.164578, 1);
INSERT INTO public.callboard_cluster_sent VALUES (1, 1, 135);
INSERT INTO public.callboard_counts VALUES ('ticks', 23, 0, 2, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('early', 18, 0, -1, 1, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('early', 0, 0, 0, -1, 0, 0, 1, 1, 0);
INSERT INTO public.callboard_counts VALUES ('early', 31, 0, 1, 0, 0, 0, -1, 0, 0);
INSERT INTO public.callboard_counts VALUES ('risky', 31, 0, 1, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('risky', 18, 0, -1, 1, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('risky', 16, 0, 0, -1, 1, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('risky', 30, 0, 0, -1, 1, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('risky', 15, 0, 1, 1, -2, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('ticks', 31, 0, -2, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('slow', 31, 0, 2, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('narrow', 31, 4, 1, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('nobody', 31, 0, 1, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('held', 31, 0, 2, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('flows', 31, 10, 13, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('shared', 31, 16, 0, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('orders', 31, 0, 2, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('default', 31, 9, 6, 0, 0, 0, 1, 0, 1);
INSERT INTO public.callboard_counts VALUES ('given', 31, 0, 2, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('limited', 31, 12, 0, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('held', 15, 0, -2, 0, 2, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('nobody', 15, 0, -1, 0, 0, 0, 1, 0, 1);
INSERT INTO public.callboard_counts VALUES ('orders', 15, 0, -2, 0, 2, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('slow', 15, -3, 3, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('flows', 15, -1, 0, 1, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('default', 15, -2, -5, 0, 5, 1, 1, 1, 0);
INSERT INTO public.callboard_counts VALUES ('given', 29, 0, -2, 2, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('default', 18, 0, 0, 0, -3, 1, 2, 2, 0);
INSERT INTO public.callboard_counts VALUES ('orders', 18, 0, 1, 0, -1, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('default', 29, 2, 0, 0, -2, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('orders', 24, 0, 0, 0, -1, 1, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('given', 19, 0, 0, -1, 0, 0, 1, 1, 0);
INSERT INTO public.callboard_counts VALUES ('flows', 24, 0, -7, 7, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('flows', 3, 0, 0, -10, 10, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('limited', 24, -1, 0, 1, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('narrow', 24, -2, 2, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('flows', 2, 0, 0, -1, -6, 1, 6, 6, 0);
INSERT INTO public.callboard_counts VALUES ('limited', 22, 0, 0, -3, 1, 1, 1, 1, 0);
INSERT INTO public.callboard_counts VALUES ('narrow', 7, 0, 0, -1, 1, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('flows', 1, -3, -5, 8, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('slow', 17, 3, 0, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('limited', 7, 0, 0, -2, 1, 0, 1, 1, 0);
INSERT INTO public.callboard_counts VALUES ('flows', 7, 0, 0, -2, 0, 0, 2, 2, 0);
INSERT INTO public.callboard_counts VALUES ('flows', 22, 0, 0, -3, -2, 1, 4, 4, 0);
INSERT INTO public.callboard_counts VALUES ('narrow', 15, 0, -1, 1, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('limited', 15, -4, 0, 4, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('ranks', 31, 0, 3, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('keys', 31, 0, 3, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('paused', 31, 0, 1, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_counts VALUES ('bounded', 31, 0, 2, 0, 0, 0, 0, 0, 0);
INSERT INTO public.callboard_desired VALUES ('default', '*', 3, 1);
INSERT INTO public.callboard_desired VALUES ('orders', 'node-1', 2, 2);
INSERT INTO public.callboard_draining VALUES ('node-9');
INSERT INTO public.callboard_gated VALUES ('unheard~b', 0, '!', 0, '\x94a5666c6f777391af7374726970652d6f662d666c6f7773c000');
INSERT INTO public.callboard_gated VALUES ('rated-2', 0, 'k:api', 1761016841188344, '\x94a76c696d6974656491a3617069c000');
INSERT INTO public.callboard_gated VALUES ('key-failed', 2, '!', 0, '\x94a76c696d6974656491a56f74686572c000');
INSERT INTO public.callboard_gated VALUES ('stripe-0', 1, '', 0, '\x94a76c696d6974656491a6737472697065c000');
INSERT INTO public.callboard_gated VALUES ('stripe-1', 1, '', 0, '\x94a76c696d6974656491a6737472697065c000');
INSERT INTO public.callboard_gated VALUES ('stripe-2', 0, 'k:stripe', 1761016841189880, '\x94a76c696d6974656491a6737472697065c000');
INSERT INTO public.callboard_gated VALUES ('stripe-3', 0, 'k:stripe', 1743424655145484, '\x94a76c696d6974656491a6737472697065c001');
INSERT INTO public.callboard_gated VALUES ('account:1-0', 1, '', 0, '\x94a66e6172726f7791a96163636f756e743a31c000');
INSERT INTO public.callboard_gated VALUES ('account:1-1', 1, '', 0, '\x94a66e6172726f7791a96163636f756e743a31c000');
INSERT INTO public.callboard_gated VALUES ('account:1-2', 0, 'k:account:1', 1761016841190311, '\x94a66e6172726f7791a96163636f756e743a31c000');
INSERT INTO public.callboard_gated VALUES ('account:1-3', 0, 'k:account:1', 1743424655145943, '\x94a66e6172726f7791a96163636f756e743a31c001');
INSERT INTO public.callboard_gated VALUES ('key-later', 0, 'later', 2098236748799, '\x94a76c696d6974656491a56f74686572c000');
INSERT INTO public.callboard_gated VALUES ('acme-0', 0, 't:shared
acme', 1761016841190473, '\x94a67368617265649092a461636d65cb3ff000000000000000');
INSERT INTO public.callboard_gated VALUES ('key-rests', 1, 'q:shared', 1761016841190440, '\x94a673686172656492a7616e6f74686572a56f74686572c000');
INSERT INTO public.callboard_gated VALUES ('acme-1', 0, 't:shared
acme', 1761016841190531, '\x94a67368617265649092a461636d65cb3ff000000000000000');
INSERT INTO public.callboard_gated VALUES ('acme-2', 0, 't:shared
acme', 1761016841190561, '\x94a67368617265649092a461636d65cb3ff000000000000000');
INSERT INTO public.callboard_gated VALUES ('acme-3', 0, 't:shared
acme', 1761016841190606, '\x94a67368617265649092a461636d65cb3ff000000000000000');
INSERT INTO public.callboard_gated VALUES ('acme-4', 0, 't:shared
acme', 1761016841190641, '\x94a67368617265649092a461636d65cb3ff000000000000000');
INSERT INTO public.callboard_gated VALUES ('acme-5', 0, 't:shared
acme', 1761016841190669, '\x94a67368617265649092a461636d65cb3ff000000000000000');
INSERT INTO public.callboard_gated VALUES ('acme-6', 0, 't:shared
acme', 1761016841190726, '\x94a67368617265649092a461636d65cb3ff000000000000000');
INSERT INTO public.callboard_gated VALUES ('acme-7', 0, 't:shared
acme', 1761016841190772, '\x94a67368617265649092a461636d65cb3ff000000000000000');
INSERT INTO public.callboard_gated VALUES ('acme-8', 0, 't:shared
acme', 1761016841190789, '\x94a67368617265649092a461636d65cb3ff000000000000000');
INSERT INTO public.callboard_gated VALUES ('acme-9', 0, 't:shared
acme', 1761016841190809, '\x94a67368617265649092a461636d65cb3ff000000000000000');
INSERT INTO public.callboard_gated VALUES ('acme-10', 0, 't:shared
acme', 1761016841190822, '\x94a67368617265649092a461636d65cb3ff000000000000000');
INSERT INTO public.callboard_gated VALUES ('acme-11', 0, 't:shared
acme', 1761016841190864, '\x94a67368617265649092a461636d65cb3ff000000000000000');
INSERT INTO public.callboard_gated VALUES ('globex-0', 0, 't:shared
globex', 1761016841190883, '\x94a67368617265649092a6676c6f626578cb400000000000000000');
INSERT INTO public.callboard_gated VALUES ('globex-1', 0, 't:shared
globex', 1761016841190918, '\x94a67368617265649092a6676c6f626578cb400000000000000000');
INSERT INTO public.callboard_gated VALUES ('globex-2', 0, 't:shared
globex', 1761016841190959, '\x94a67368617265649092a6676c6f626578cb400000000000000000');
INSERT INTO public.callboard_gated VALUES ('account:2-0', 0, 'k:account:2', 1761016841192316, '\x94a76c696d6974656491a96163636f756e743a32c000');
INSERT INTO public.callboard_gated VALUES ('account:2-1', 0, 'k:account:2', 1761016841192349, '\x94a76c696d6974656491a96163636f756e743a32c000');
INSERT INTO public.callboard_gated VALUES ('account:2-2', 0, 'k:account:2', 1761016841192378, '\x94a76c696d6974656491a96163636f756e743a32c000');
INSERT INTO public.callboard_held VALUES (5, 'given', 0, 2);
INSERT INTO public.callboard_held VALUES (6, 'flows', 1, -14);
INSERT INTO public.callboard_held VALUES (1, 'default', 0, 5);
INSERT INTO public.callboard_held VALUES (1, 'held', 0, 2);
INSERT INTO public.callboard_held VALUES (1, 'orders', 0, 2);
INSERT INTO public.callboard_held VALUES (1, 'default', 1, -5);
INSERT INTO public.callboard_held VALUES (1, 'orders', 1, -2);
INSERT INTO public.callboard_held VALUES (5, 'given', 1, -1);
INSERT INTO public.callboard_held VALUES (6, 'limited', 1, -3);
INSERT INTO public.callboard_held VALUES (6, 'narrow', 0, 1);
INSERT INTO public.callboard_held VALUES (6, 'limited', 0, 5);
INSERT INTO public.callboard_held VALUES (6, 'flows', 0, 16);
INSERT INTO public.callboard_jobs VALUES (10, NULL, NULL, NULL, 1798240316740, 1798240316740, 1798236716740, 1798236716770, NULL, 0, 0, 0, NULL, 6, 0, NULL, 0, 0, 'cancelled', 'default', 'add', NULL, NULL, '\x81a16182a16100a16200', NULL, 0, 0, 1, 0, NULL, 300000000000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (1, 1, 1, NULL, 1798236684613, 1798236684613, 1798236684613, 1798236694257, NULL, 0, 0, 1, NULL, 7, 0, NULL, 0, 0, 'forgotten', 'early', 'add', NULL, NULL, '\x', NULL, 0, 0, 1, 1, NULL, 300000000000, 1798236694212, 1798236694231, NULL, 'node-0', NULL, NULL, NULL, 2098236694257, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (7, 1, 6, NULL, 1798236716666, 1798236716666, 1798236716666, 1798236716794, NULL, 0, 0, 1, 1, 5, 0, 2, 0, 0, 'failed', 'default', 'fail', NULL, NULL, '\x81a16181a474657874ac6e6f20737563682073686f70', '\x93aa56616c75654572726f72ac6e6f20737563682073686f70d99454726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d39667a6c5f7a62322f757067726164655f6170702e7079222c206c696e652032372c20696e206661696c0a2020202072616973652056616c75654572726f722874657874290a56616c75654572726f723a206e6f20737563682073686f700a', 0, 0, 1, 0, NULL, 3600000, 1798236716718, 1798236716718, NULL, 'node-1', NULL, NULL, NULL, NULL, NULL, '\x91c4dc990106a66e6f64652d31cf000001a2af42beaecf000001a2af42beae00cf000001a2af42befaa46661696cc4af93aa56616c75654572726f72ac6e6f20737563682073686f70d99454726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d39667a6c5f7a62322f757067726164655f6170702e7079222c206c696e652032372c20696e206661696c0a2020202072616973652056616c75654572726f722874657874290a56616c75654572726f723a206e6f20737563682073686f700a', NULL);
INSERT INTO public.callboard_jobs VALUES (4, 1, 3, NULL, 1798236694669, 1798236694669, 1798236694669, NULL, NULL, 0, 2, 0, NULL, 1, 0, NULL, 0, 0, 'alone', 'risky', 'hold', NULL, NULL, '\x81a16180', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236713576, 1798236713613, 1798236713638, 'lost-2', 0.25, 'a quarter', 1798236713661, NULL, NULL, '\x92c46d990102a66c6f73742d31cf000001a2af4285b6cf000001a2af4285cbcf000001a2af4285fccf000001a2af428eaaa46c6f7365c43893a84e6f64654c6f7374d92b6e6f6465206c6f73742d3120776173206c6f73743a206974732070726f636573732068617320656e646564a0c46d990103a66c6f73742d32cf000001a2af42b268cf000001a2af42b28dcf000001a2af42b2a6cf000001a2af42bbd2a46c6f7365c43893a84e6f64654c6f7374d92b6e6f6465206c6f73742d3220776173206c6f73743a206974732070726f636573732068617320656e646564a0', NULL);
INSERT INTO public.callboard_jobs VALUES (2, NULL, NULL, NULL, 1798236692739, 1798236692739, 1798236692739, 1798236716276, NULL, 0, 0, 0, NULL, 7, 0, NULL, 1, 0, 'cron:fired:20250101T000000Z', 'ticks', 'report@2', NULL, NULL, '\x', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (3, NULL, NULL, NULL, 1798236692739, 1798236692739, 1798236692739, 1798236716276, NULL, 0, 0, 0, NULL, 7, 0, NULL, 1, 0, 'cron:fired:20260101T000000Z', 'ticks', 'report@2', NULL, NULL, '\x', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (5, 1, 4, NULL, 1798236716399, 1798236716399, 1798236716399, 1798236716552, NULL, 0, 0, 1, NULL, 4, 0, 0, 0, 0, 'completed', 'default', 'add', NULL, NULL, '\x81a16182a16102a16203', NULL, 0, 0, 1, 0, NULL, 300000000000, 1798236716511, 1798236716511, NULL, 'node-1', NULL, NULL, NULL, 2098236716552, '\x920005', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (6, 1, 5, NULL, 1798236716620, 1798236716620, 1798236716620, 1798236716749, NULL, 0, 0, 1, NULL, 4, 0, 0, 0, 0, 'everything', 'default', 'echo', NULL, NULL, '\x83a16181a576616c75658aa46e6f6e65c0a3796573c3a5736d616c6cffa56c61726765cf8000000000000000a470617274cb3fb999999999999aa474657874b44772c3bcc39f652c20e4b896e7958c20f09f918ba56279746573c40200ffa46c697374920192029103a46469637481a361206281a13190a7696e7374616e74d7ff1d6f280069a3817fa17492a3616c6ca57479706573a16881a772657175657374a438623166', NULL, 0, 0, 1, 0, NULL, 300000000000, 1798236716683, 1798236716683, NULL, 'node-1', NULL, NULL, NULL, 2098236716749, '\x92008aa46e6f6e65c0a3796573c3a5736d616c6cffa56c61726765cf8000000000000000a470617274cb3fb999999999999aa474657874b44772c3bcc39f652c20e4b896e7958c20f09f918ba56279746573c40200ffa46c697374920192029103a46469637481a361206281a13190a7696e7374616e74d7ff1d6f280069a3817f', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (9, 1, 7, NULL, 1798236777198, 1798236777198, 1798236716720, NULL, NULL, 0, 0, 1, 3, 0, 0, 1, 0, 0, 'retried', 'default', 'fail_once', NULL, '\x0000000000004e4000000000000000400000000000c082400000000000000000', '\x81a16181a474657874b1746865206c696e65207761732062757379', '\x93af436f6e6e656374696f6e4572726f72b1746865206c696e65207761732062757379d9a854726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d39667a6c5f7a62322f757067726164655f6170702e7079222c206c696e652033332c20696e206661696c5f6f6e63650a20202020726169736520436f6e6e656374696f6e4572726f722874657874290a436f6e6e656374696f6e4572726f723a20746865206c696e652077617320627573790a', 0, 0, 1, 0, NULL, 3600000, 1798236716858, 1798236716858, NULL, 'node-1', NULL, NULL, NULL, NULL, NULL, '\x91c4fb990107a66e6f64652d31cf000001a2af42bf3acf000001a2af42bf3a00cf000001a2af42c08ea57265747279c4cd93af436f6e6e656374696f6e4572726f72b1746865206c696e65207761732062757379d9a854726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d39667a6c5f7a62322f757067726164655f6170702e7079222c206c696e652033332c20696e206661696c5f6f6e63650a20202020726169736520436f6e6e656374696f6e4572726f722874657874290a436f6e6e656374696f6e4572726f723a20746865206c696e652077617320627573790a', NULL);
INSERT INTO public.callboard_jobs VALUES (11, NULL, NULL, NULL, 1798236716828, 1798236716828, 1798236716828, 1798236717193, NULL, 0, 0, 0, NULL, 6, 0, NULL, 0, 0, 'expired', 'nobody', 'add', NULL, NULL, '\x81a16182a16100a16200', '\x93a745787069726564d9336e6f206e6f64652068616420676f74206974207768656e206974732074696d6520776173207570202860657870697265736029a0', 0, 0, 1, 0, 1798236716928, 300000000000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (12, 1, 15, NULL, 200485066326123, 200485066326123, 1798236716854, NULL, NULL, 0, 0, 0, NULL, 0, 0, 7, 0, 0, 'unknown', 'default', 'of_a_later_version', NULL, NULL, '\x81a16180', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236717193, 1798236717193, NULL, 'node-1', NULL, NULL, NULL, NULL, NULL, '\x91c43e99010fa66e6f64652d31cf000001a2af42c089cf000001a2af42c08900cf000001a2af42c11fb56e6f74206b6e6f776e206f6e20697473206e6f6465c400', NULL);
INSERT INTO public.callboard_jobs VALUES (8, 1, 16, NULL, 1798236716960, 1798236716960, 1798236716683, 1798236717315, NULL, 0, 0, 1, 1, 5, 1, 0, 0, 1, 'failed-order', 'orders', 'Order', NULL, NULL, '\x81a16182a66e756d62657207a56974656d7390', '\x93ae5065726d616e656e744572726f72b36e6f7468696e6720776173206f726465726564d9d654726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d39667a6c5f7a62322f757067726164655f6170702e7079222c206c696e652036322c20696e2068616e646c650a2020202072616973652063616c6c626f6172642e5065726d616e656e744572726f7228226e6f7468696e6720776173206f72646572656422290a63616c6c626f6172642e636f72652e6572726f72732e5065726d616e656e744572726f723a206e6f7468696e6720776173206f7264657265640a', 0, 0, 1, 0, NULL, 3600000, 1798236717193, 1798236717193, NULL, 'node-1', NULL, NULL, NULL, NULL, NULL, '\x92c50137990108a66e6f64652d31cf000001a2af42bf3acf000001a2af42bf3a00cf000001a2af42bfa0b26661696c2c20686173206661696c65642829c4fc93ae5065726d616e656e744572726f72b36e6f7468696e6720776173206f726465726564d9d654726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d39667a6c5f7a62322f757067726164655f6170702e7079222c206c696e652036322c20696e2068616e646c650a2020202072616973652063616c6c626f6172642e5065726d616e656e744572726f7228226e6f7468696e6720776173206f72646572656422290a63616c6c626f6172642e636f72652e6572726f72732e5065726d616e656e744572726f723a206e6f7468696e6720776173206f7264657265640ac431990110a66e6f64652d31cf000001a2af42c089cf000001a2af42c08900cf000001a2af42c103a8636f6d706c657465c400', NULL);
INSERT INTO public.callboard_jobs VALUES (21, NULL, NULL, NULL, 101798236727811, 101798236727811, 1798236727811, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'chain', 'default', '~workflow', NULL, NULL, '\x83a16181a46e616d65a5636861696ea1779397a16190c2c2cb0000000000000000010197a16291a161c2c2cb0000000000000000010097a16392a162a161c2c2cb00000000000000000100a17491a4666c6f77', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (13, 1, 13, 1, 1798236716900, 1798236716900, 1798236716900, NULL, NULL, 0, 0, 0, NULL, 3, 0, NULL, 0, 0, 'running', 'held', 'hold', NULL, NULL, '\x81a16180', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236717193, 1798236717193, 1798236717453, 'node-1', 0.25, 'a quarter', 1798236717422, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (14, 1, 14, 1, 1798236716933, 1798236716933, 1798236716933, NULL, NULL, 0, 0, 0, 1, 3, 0, NULL, 0, 0, 'running-once', 'held', 'hold', NULL, NULL, '\x81a16180', NULL, 0, 1, 1, 0, NULL, 3600000, 1798236717193, 1798236717193, 1798236717453, 'node-1', 0.25, 'a quarter', 1798236717907, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (15, 1, 17, NULL, 1798236716958, 1798236716958, 1798236716958, 1798236727693, NULL, 0, 0, 1, NULL, 4, 0, 0, 0, 0, 'at-node-2', 'given', 'add', NULL, NULL, '\x81a16182a16101a16201', NULL, 0, 0, 1, 0, NULL, 300000000000, 1798236727623, 1798236727650, NULL, 'node-2', NULL, NULL, NULL, 2098236727693, '\x920002', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (24, NULL, NULL, NULL, 101798236727811, 101798236727811, 1798236727811, NULL, NULL, 0, 0, 0, 1, 0, 0, NULL, 0, 0, 'chain~c', 'flows', '~plus', NULL, NULL, '\x83a16181a46e616d65a7636861696e2063a16300a17282a16193a7636861696e7e62c201a16293a7636861696e7e61c201', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (25, NULL, NULL, NULL, 101798236727845, 101798236727845, 1798236727845, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'chord', 'default', '~workflow', NULL, NULL, '\x83a16181a46e616d65a563686f7264a1779297a5706172747390c2c3cb0000000000000000050197a3656e6491a57061727473c2c2cb00000000000000000100a17491a4666c6f77', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (31, NULL, NULL, NULL, 101798236727845, 101798236727845, 1798236727845, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'chord~end', 'flows', '~gather', NULL, NULL, '\x83a16181a46e616d65a963686f726420656e64a16300a17281a5706172747393ab63686f72647e7061727473c305', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (27, NULL, NULL, NULL, 1798236727845, 1798236727845, 1798236727845, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'chord~parts~1', 'slow', '~slow_plus', NULL, NULL, '\x81a16183a46e616d65a763686f72642031a16101a1620a', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (29, NULL, NULL, NULL, 1798236727845, 1798236727845, 1798236727845, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'chord~parts~3', 'slow', '~slow_plus', NULL, NULL, '\x81a16183a46e616d65a763686f72642033a16103a1620a', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (28, 1, 23, NULL, 1798236727845, 1798236727845, 1798236727845, 1798236739499, NULL, 0, 0, 1, 1, 4, 0, 0, 0, 0, 'chord~parts~2', 'flows', '~plus', NULL, NULL, '\x81a16183a46e616d65a763686f72642032a16102a1620a', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236739382, 1798236739440, NULL, 'node-3', 0.5, 'chord 2', 1798236739499, 1798240339499, '\x92000c', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (16, NULL, NULL, NULL, 101798236727765, 101798236727765, 1798236727765, 1798236746161, NULL, 0, 0, 0, NULL, 4, 0, NULL, 0, 0, 'over', 'default', '~workflow', NULL, NULL, '\x83a16181a46e616d65a563686f7264a1779297a46a6f627390c2c3cb0000000000000000030197a667617468657291a46a6f6273c2c2cb00000000000000000100a17491a4666c6f77', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (20, 1, 28, NULL, 1798236739573, 1798236739573, 1798236727765, 1798236746002, NULL, 0, 0, 1, NULL, 4, 0, 0, 0, 0, 'over~gather', 'flows', '~gather', NULL, NULL, '\x83a16181a46e616d65a86f76657220656e64a16300a17281a5706172747393a96f7665727e6a6f6273c303', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236739774, 1798236739851, 1798236739904, 'node-3', NULL, NULL, NULL, 1798240346002, '\x920093000204', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (23, 1, 29, 6, 1798236739573, 1798236739573, 1798236727811, NULL, NULL, 0, 0, 0, 1, 3, 0, NULL, 0, 0, 'chain~b', 'flows', '~plus', NULL, NULL, '\x83a16183a46e616d65a7636861696e2062a1620aa768656c645f6279a4686f6c64a16300a17281a16193a7636861696e7e61c201', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236739774, 1798236739851, 1798236739904, 'node-3', 0.5, 'chain b', 1798236746008, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (35, NULL, NULL, NULL, 101798236727888, 101798236727888, 1798236727888, NULL, NULL, 0, 0, 0, 1, 0, 0, NULL, 0, 0, 'broken~c', 'flows', '~plus', NULL, NULL, '\x83a16181a46e616d65a862726f6b656e2063a16300a17282a16193a862726f6b656e7e61c201a16293a862726f6b656e7e62c201', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (37, NULL, NULL, NULL, 101798236727910, 101798236727910, 1798236727910, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'grown', 'default', '~workflow', NULL, NULL, '\x83a16181a46e616d65a567726f776ea1779297a466696e6490c2c2cb0000000000000000010197a3656e6491a466696e64c2c2cb00000000000000000100a17491a4666c6f77', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (39, NULL, NULL, NULL, 101798236727910, 101798236727910, 1798236727910, NULL, NULL, 0, 0, 0, 1, 0, 0, NULL, 0, 0, 'grown~end', 'flows', '~plus', NULL, NULL, '\x83a16182a46e616d65a967726f776e20656e64a16200a16300a17281a16193aa67726f776e7e66696e64c201', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (40, NULL, NULL, NULL, 101798236727941, 101798236727941, 1798236727941, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'unheard', 'default', '~workflow', NULL, NULL, '\x83a16181a46e616d65a8776f726b666c6f77a1779297a16190c2c2cb0000000000000000010197a16291a161c2c2cb00000000000000000100a17491a4666c6f77', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (42, NULL, NULL, NULL, 101798236727941, 101798236727941, 1798236727941, NULL, NULL, 0, 0, 0, 1, 0, 0, NULL, 0, 0, 'unheard~b', 'flows', '~plus', NULL, NULL, '\x84a16181a46e616d65a9756e68656172642062a16c91af7374726970652d6f662d666c6f7773a16300a17282a16193a9756e68656172647e61c201a16293a9756e68656172647e61c201', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (17, 1, 18, NULL, 1798236727765, 1798236727765, 1798236727765, 1798236739265, NULL, 0, 0, 1, 1, 4, 0, 0, 0, 0, 'over~jobs~0', 'flows', '~plus', NULL, NULL, '\x81a16183a46e616d65a66f7665722030a16100a16200', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236739127, 1798236739184, NULL, 'node-3', 0.5, 'over 0', 1798236739265, 1798240339265, '\x920000', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (38, 1, 26, NULL, 1798236727910, 1798236727910, 1798236727910, 1798236745962, NULL, 0, 0, 1, NULL, 4, 0, 0, 0, 0, 'grown~find', 'flows', '~find', NULL, NULL, '\x81a16181a46e616d65a567726f776e', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236739496, 1798236739541, 1798236739689, 'node-3', NULL, NULL, NULL, 1798240345962, '\x920003', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (26, 1, 22, NULL, 1798236727845, 1798236727845, 1798236727845, 1798236739358, NULL, 0, 0, 1, 1, 4, 0, 0, 0, 0, 'chord~parts~0', 'flows', '~plus', NULL, NULL, '\x81a16183a46e616d65a763686f72642030a16100a1620a', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236739127, 1798236739184, NULL, 'node-3', 0.5, 'chord 0', 1798236739358, 1798240339358, '\x92000a', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (18, 1, 19, NULL, 1798236727765, 1798236727765, 1798236727765, 1798236739358, NULL, 0, 0, 1, 1, 4, 0, 0, 0, 0, 'over~jobs~1', 'flows', '~plus', NULL, NULL, '\x81a16183a46e616d65a66f7665722031a16101a16201', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236739127, 1798236739184, NULL, 'node-3', 0.5, 'over 1', 1798236739358, 1798240339358, '\x920002', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (22, 1, 21, NULL, 1798236727811, 1798236727811, 1798236727811, 1798236739358, NULL, 0, 0, 1, 1, 4, 0, 0, 0, 0, 'chain~a', 'flows', '~plus', NULL, NULL, '\x81a16183a46e616d65a7636861696e2061a16101a16202', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236739127, 1798236739184, NULL, 'node-3', 0.5, 'chain a', 1798236739358, 1798240339358, '\x920003', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (19, 1, 20, NULL, 1798236727765, 1798236727765, 1798236727765, 1798236739358, NULL, 0, 0, 1, 1, 4, 0, 0, 0, 0, 'over~jobs~2', 'flows', '~plus', NULL, NULL, '\x81a16183a46e616d65a66f7665722032a16102a16202', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236739127, 1798236739184, NULL, 'node-3', 0.5, 'over 2', 1798236739358, 1798240339358, '\x920004', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (33, 1, 25, NULL, 1798236727888, 1798236727888, 1798236727888, 1798236739616, NULL, 0, 0, 1, 1, 4, 0, 0, 0, 0, 'broken~a', 'flows', '~plus', NULL, NULL, '\x81a16183a46e616d65a862726f6b656e2061a16102a16203', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236739496, 1798236739541, NULL, 'node-3', 0.5, 'broken a', 1798236739616, 1798240339616, '\x920005', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (32, NULL, NULL, NULL, 101798236727888, 101798236727888, 1798236727888, 1798236746523, NULL, 0, 0, 0, NULL, 5, 0, NULL, 0, 0, 'broken', 'default', '~workflow', NULL, NULL, '\x83a16181a46e616d65a662726f6b656ea1779497a16190c2c2cb0000000000000000010197a16291a161c2c2cb0000000000000000010097a16392a161a162c2c2cb0000000000000000010097a47469647991a163c3c2cb00000000000000000100a17491a4666c6f77', '\x93aa537465704661696c6564ad737465702062206661696c6564a0', 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (43, NULL, NULL, NULL, 1798236745998, 1798236745998, 1798236745816, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'grown~pages~0', 'slow', '~slow_plus', NULL, NULL, '\x81a16183a46e616d65ac67726f776e20706167652030a16100a16264', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (44, NULL, NULL, NULL, 1798236745998, 1798236745998, 1798236745816, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'grown~pages~1', 'slow', '~slow_plus', NULL, NULL, '\x81a16183a46e616d65ac67726f776e20706167652031a16101a16264', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (30, 1, 24, NULL, 1798236727845, 1798236727845, 1798236727845, 1798236739794, NULL, 0, 0, 1, 1, 4, 0, 0, 0, 0, 'chord~parts~4', 'flows', '~plus', NULL, NULL, '\x81a16183a46e616d65a763686f72642034a16104a1620a', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236739496, 1798236739541, NULL, 'node-3', 0.5, 'chord 4', 1798236739794, 1798240339794, '\x92000e', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (45, NULL, NULL, NULL, 1798236745998, 1798236745998, 1798236745816, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'grown~pages~2', 'slow', '~slow_plus', NULL, NULL, '\x81a16183a46e616d65ac67726f776e20706167652032a16102a16264', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (34, 1, 30, NULL, 1798236739834, 1798236739834, 1798236727888, 1798236746154, NULL, 0, 0, 1, 1, 5, 0, 2, 0, 0, 'broken~b', 'flows', '~brittle', NULL, NULL, '\x83a16181a46e616d65a862726f6b656e2062a16300a17281a576616c756593a862726f6b656e7e61c201', '\x93aa56616c75654572726f72a862726f6b656e2062d99454726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d39667a6c5f7a62322f757067726164655f6d6f72652e7079222c206c696e652034342c20696e2062726974746c650a2020202072616973652056616c75654572726f72286e616d65290a56616c75654572726f723a2062726f6b656e20620a', 0, 0, 1, 0, NULL, 3600000, 1798236739932, 1798236740024, 1798236740085, 'node-3', 0.75, 'nearly', 1798236746154, NULL, NULL, '\x91c4e099011ea66e6f64652d33cf000001a2af43195ccf000001a2af4319b8cf000001a2af4319f5cf000001a2af4331aaa46661696cc4ab93aa56616c75654572726f72a862726f6b656e2062d99454726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d39667a6c5f7a62322f757067726164655f6d6f72652e7079222c206c696e652034342c20696e2062726974746c650a2020202072616973652056616c75654572726f72286e616d65290a56616c75654572726f723a2062726f6b656e20620a', NULL);
INSERT INTO public.callboard_jobs VALUES (36, 1, 31, NULL, 1798236746305, 1798236746305, 1798236727888, 1798236746412, NULL, 0, 0, 1, NULL, 4, 0, 0, 0, 0, 'broken~tidy', 'flows', '~report@2', NULL, NULL, '\x81a16181a3646179ab62726f6b656e2074696479', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236746364, 1798236746381, NULL, 'node-3', NULL, NULL, NULL, 1798240346412, '\x9200ab62726f6b656e2074696479', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (48, NULL, NULL, NULL, 151798236746744, 151798236746744, 1798236746744, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'rated-2', 'limited', '~report@2', NULL, NULL, '\x82a16181a3646179a772617465642032a16c91a3617069', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (46, 1, 32, NULL, 1798236746776, 1798236746776, 1798236746650, 1798236747220, NULL, 0, 0, 1, NULL, 4, 0, 0, 0, 0, 'rated-0', 'limited', '~report@2', NULL, NULL, '\x82a16181a3646179a772617465642030a16c91a3617069', NULL, 0, 0, 1, 4, NULL, 3600000, 1798236746994, 1798236747013, NULL, 'node-3', NULL, NULL, NULL, 1798240347220, '\x9200a772617465642030', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (47, 1, 33, NULL, 1798236746776, 1798236746776, 1798236746698, 1798236747112, NULL, 0, 0, 1, NULL, 4, 0, 0, 0, 0, 'rated-1', 'limited', '~report@2', NULL, NULL, '\x82a16181a3646179a772617465642031a16c91a3617069', NULL, 0, 0, 1, 4, NULL, 3600000, 1798236746994, 1798236747013, NULL, 'node-3', NULL, NULL, NULL, 1798240347112, '\x9200a772617465642031', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (50, 1, 35, 6, 1798236747306, 1798236747306, 1798236747306, NULL, NULL, 0, 0, 0, NULL, 3, 0, NULL, 0, 0, 'no-slot-left', 'narrow', 'hold', NULL, NULL, '\x81a16180', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236747420, 1798236747430, 1798236747495, 'node-3', 0.25, 'a quarter', 1798236747462, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (52, 1, 37, 6, 1798236747898, 1798236747898, 1798236747804, NULL, NULL, 0, 0, 0, NULL, 3, 0, NULL, 0, 0, 'stripe-1', 'limited', '~occupy', NULL, NULL, '\x82a16181a36b6579a6737472697065a16c91a6737472697065', NULL, 0, 0, 1, 4, NULL, 3600000, 1798236748041, 1798236748068, 1798236748137, 'node-3', NULL, 'stripe', 1798236748244, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (51, 1, 36, 6, 1798236747597, 1798236747597, 1798236747488, NULL, NULL, 0, 0, 0, NULL, 3, 0, NULL, 0, 0, 'stripe-0', 'limited', '~occupy', NULL, NULL, '\x82a16181a36b6579a6737472697065a16c91a6737472697065', NULL, 0, 0, 1, 4, NULL, 3600000, 1798236747668, 1798236747701, 1798236747758, 'node-3', NULL, 'stripe', 1798236747743, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (54, NULL, NULL, NULL, 148644636748300, 151798236748300, 1798236748300, NULL, NULL, 1, 0, 0, NULL, 0, 0, NULL, 0, 0, 'stripe-3', 'limited', '~occupy', NULL, NULL, '\x82a16181a36b6579a6737472697065a16c91a6737472697065', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (53, NULL, NULL, NULL, 151798236748280, 151798236748280, 1798236748280, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'stripe-2', 'limited', '~occupy', NULL, NULL, '\x82a16181a36b6579a6737472697065a16c91a6737472697065', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (55, NULL, NULL, NULL, 1798236748448, 1798236748448, 1798236748339, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'account:1-0', 'narrow', '~occupy', NULL, NULL, '\x82a16181a36b6579a96163636f756e743a31a16c91a96163636f756e743a31', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (56, NULL, NULL, NULL, 1798236748640, 1798236748640, 1798236748527, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'account:1-1', 'narrow', '~occupy', NULL, NULL, '\x82a16181a36b6579a96163636f756e743a31a16c91a96163636f756e743a31', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (57, NULL, NULL, NULL, 151798236748711, 151798236748711, 1798236748711, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'account:1-2', 'narrow', '~occupy', NULL, NULL, '\x82a16181a36b6579a96163636f756e743a31a16c91a96163636f756e743a31', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (58, NULL, NULL, NULL, 148644636748759, 151798236748759, 1798236748759, NULL, NULL, 1, 0, 0, NULL, 0, 0, NULL, 0, 0, 'account:1-3', 'narrow', '~occupy', NULL, NULL, '\x82a16181a36b6579a96163636f756e743a31a16c91a96163636f756e743a31', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (59, NULL, NULL, NULL, 151798236748799, 151798236748799, 1798236748799, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'key-later', 'limited', '~report@2', NULL, NULL, '\x82a16181a3646179a96b6579206c61746572a16c91a56f74686572', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (41, 1, 27, NULL, 1798236727941, 1798236727941, 1798236727941, 1798236750475, NULL, 0, 0, 1, 1, 4, 0, 0, 0, 0, 'unheard~a', 'flows', '~plus', NULL, NULL, '\x81a16184a46e616d65a9756e68656172642061a16114a16201a768656c645f6279a9686f6c642d6e657773', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236739496, 1798236739541, 1798236739689, 'node-3', 0.5, 'unheard a', 1798236739765, 1798240350475, '\x920015', NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (49, 1, 34, NULL, 1798236746903, 1798236746903, 1798236746795, 1798236747112, NULL, 0, 0, 1, 1, 5, 0, 2, 0, 0, 'key-failed', 'limited', '~brittle', NULL, NULL, '\x82a16182a46e616d65aa6b6579206661696c6564a576616c756501a16c91a56f74686572', '\x93aa56616c75654572726f72aa6b6579206661696c6564d99654726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d39667a6c5f7a62322f757067726164655f6d6f72652e7079222c206c696e652034342c20696e2062726974746c650a2020202072616973652056616c75654572726f72286e616d65290a56616c75654572726f723a206b6579206661696c65640a', 0, 0, 1, 4, NULL, 3600000, 1798236746994, 1798236747013, NULL, 'node-3', 0.75, 'nearly', 1798236747112, NULL, NULL, '\x91c4dc990122a66e6f64652d33cf000001a2af4334f2cf000001a2af43350500cf000001a2af433568a46661696cc4af93aa56616c75654572726f72aa6b6579206661696c6564d99654726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d39667a6c5f7a62322f757067726164655f6d6f72652e7079222c206c696e652034342c20696e2062726974746c650a2020202072616973652056616c75654572726f72286e616d65290a56616c75654572726f723a206b6579206661696c65640a', NULL);
INSERT INTO public.callboard_jobs VALUES (60, NULL, NULL, NULL, 151798236748840, 151798236748840, 1798236748840, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'key-rests', 'shared', '~report@2', NULL, NULL, '\x82a16181a3646179a96b6579207265737473a16c92a7616e6f74686572a56f74686572', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (61, NULL, NULL, NULL, 151798236748873, 151798236748873, 1798236748873, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'acme-0', 'shared', '~report@2', NULL, NULL, '\x82a16181a3646179a661636d652030a16e92a461636d65cb3ff0000000000000', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (62, NULL, NULL, NULL, 151798236748931, 151798236748931, 1798236748931, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'acme-1', 'shared', '~report@2', NULL, NULL, '\x82a16181a3646179a661636d652031a16e92a461636d65cb3ff0000000000000', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (63, NULL, NULL, NULL, 151798236748961, 151798236748961, 1798236748961, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'acme-2', 'shared', '~report@2', NULL, NULL, '\x82a16181a3646179a661636d652032a16e92a461636d65cb3ff0000000000000', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (64, NULL, NULL, NULL, 151798236749006, 151798236749006, 1798236749006, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'acme-3', 'shared', '~report@2', NULL, NULL, '\x82a16181a3646179a661636d652033a16e92a461636d65cb3ff0000000000000', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (65, NULL, NULL, NULL, 151798236749041, 151798236749041, 1798236749041, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'acme-4', 'shared', '~report@2', NULL, NULL, '\x82a16181a3646179a661636d652034a16e92a461636d65cb3ff0000000000000', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (66, NULL, NULL, NULL, 151798236749069, 151798236749069, 1798236749069, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'acme-5', 'shared', '~report@2', NULL, NULL, '\x82a16181a3646179a661636d652035a16e92a461636d65cb3ff0000000000000', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (67, NULL, NULL, NULL, 151798236749126, 151798236749126, 1798236749126, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'acme-6', 'shared', '~report@2', NULL, NULL, '\x82a16181a3646179a661636d652036a16e92a461636d65cb3ff0000000000000', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (68, NULL, NULL, NULL, 151798236749172, 151798236749172, 1798236749172, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'acme-7', 'shared', '~report@2', NULL, NULL, '\x82a16181a3646179a661636d652037a16e92a461636d65cb3ff0000000000000', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (69, NULL, NULL, NULL, 151798236749189, 151798236749189, 1798236749189, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'acme-8', 'shared', '~report@2', NULL, NULL, '\x82a16181a3646179a661636d652038a16e92a461636d65cb3ff0000000000000', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (70, NULL, NULL, NULL, 151798236749209, 151798236749209, 1798236749209, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'acme-9', 'shared', '~report@2', NULL, NULL, '\x82a16181a3646179a661636d652039a16e92a461636d65cb3ff0000000000000', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (71, NULL, NULL, NULL, 151798236749222, 151798236749222, 1798236749222, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'acme-10', 'shared', '~report@2', NULL, NULL, '\x82a16181a3646179a761636d65203130a16e92a461636d65cb3ff0000000000000', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (72, NULL, NULL, NULL, 151798236749264, 151798236749264, 1798236749264, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'acme-11', 'shared', '~report@2', NULL, NULL, '\x82a16181a3646179a761636d65203131a16e92a461636d65cb3ff0000000000000', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (73, NULL, NULL, NULL, 151798236749283, 151798236749283, 1798236749283, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'globex-0', 'shared', '~report@2', NULL, NULL, '\x82a16181a3646179a8676c6f6265782030a16e92a6676c6f62657802', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (74, NULL, NULL, NULL, 151798236749318, 151798236749318, 1798236749318, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'globex-1', 'shared', '~report@2', NULL, NULL, '\x82a16181a3646179a8676c6f6265782031a16e92a6676c6f62657802', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (75, NULL, NULL, NULL, 151798236749359, 151798236749359, 1798236749359, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'globex-2', 'shared', '~report@2', NULL, NULL, '\x82a16181a3646179a8676c6f6265782032a16e92a6676c6f62657802', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (77, 1, 39, 6, 1798236749433, 1798236749433, 1798236749433, NULL, NULL, 0, 0, 0, 1, 3, 0, NULL, 0, 0, 'steps-running', 'flows', 'settle', NULL, NULL, '\x81a16182a56f72646572a138a768656c645f6279a4686f6c64', NULL, 0, 0, 1, 0, NULL, 3600000, 1798236749530, 1798236749596, 1798236749707, 'node-3', 0.9, 'charged', 1798236750136, NULL, NULL, NULL, '\x82a772657365727665c4209200bd7265736572766520382c206265666f7265207468652075706772616465a6636861726765c41f9200bc63686172676520382c206265666f7265207468652075706772616465');
INSERT INTO public.callboard_jobs VALUES (78, 1, 40, 5, 1798236750173, 1798236750173, 1798236750173, NULL, NULL, 0, 0, 0, NULL, 2, 0, NULL, 0, 0, 'assigned', 'given', 'add', NULL, NULL, '\x81a16182a16104a16204', NULL, 0, 0, 1, 0, NULL, 300000000000, 1798236750225, NULL, NULL, 'node-2', NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (79, NULL, NULL, NULL, 101798236750666, 101798236750666, 1798236750666, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'unseen', 'default', '~workflow', NULL, NULL, '\x82a16181a46e616d65a5636861696ea1779297a4706c757390c2c2cb0000000000000000010197a6706c75732d3291a4706c7573c2c2cb00000000000000000100', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (80, NULL, NULL, NULL, 1798236750666, 1798236750666, 1798236750666, NULL, NULL, 0, 0, 0, 1, 1, 0, NULL, 0, 0, 'unseen~plus', 'flows', '~plus', NULL, NULL, '\x81a16183a46e616d65a8756e7365656e2061a16101a16201', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (81, NULL, NULL, NULL, 101798236750666, 101798236750666, 1798236750666, NULL, NULL, 0, 0, 0, 1, 0, 0, NULL, 0, 0, 'unseen~plus-2', 'flows', '~plus', NULL, NULL, '\x83a16182a46e616d65a8756e7365656e2062a16205a16300a17281a16193ab756e7365656e7e706c7573c201', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (82, NULL, NULL, NULL, 151798236750716, 151798236750716, 1798236750716, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'account:2-0', 'limited', '~occupy', NULL, NULL, '\x82a16181a36b6579a96163636f756e743a32a16c91a96163636f756e743a32', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (83, NULL, NULL, NULL, 151798236750749, 151798236750749, 1798236750749, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'account:2-1', 'limited', '~occupy', NULL, NULL, '\x82a16181a36b6579a96163636f756e743a32a16c91a96163636f756e743a32', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (84, NULL, NULL, NULL, 151798236750778, 151798236750778, 1798236750778, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'account:2-2', 'limited', '~occupy', NULL, NULL, '\x82a16181a36b6579a96163636f756e743a32a16c91a96163636f756e743a32', NULL, 0, 0, 1, 4, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (85, NULL, NULL, NULL, 1798236781120, 1798236781120, 1798236751120, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'delayed', 'default', 'add', NULL, NULL, '\x81a16182a16105a16205', NULL, 0, 0, 1, 0, NULL, 300000000000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (86, NULL, NULL, NULL, 2098236751126, 2098236751126, 1798236751126, NULL, NULL, 0, 0, 0, NULL, 0, 0, NULL, 0, 0, 'for-years', 'default', 'add', NULL, NULL, '\x81a16182a16106a16206', NULL, 0, 0, 1, 0, NULL, 300000000000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (87, NULL, NULL, NULL, 1798236751131, 1798236751131, 1798236751131, NULL, 20, 0, 0, 0, 5, 1, 0, NULL, 0, 1, 'ready', 'orders', 'Order', NULL, '\x0000000000000840000000000000f03f000000000018f5400000000000000000', '\x81a16182a66e756d62657208a56974656d7392a3746561a463757073', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (88, NULL, NULL, NULL, 1798236751180, 1798236751180, 1798236751180, NULL, NULL, 0, 0, 0, 1, 1, 0, NULL, 0, 0, 'careful', 'default', 'add', NULL, NULL, '\x81a16182a16107a16207', NULL, 0, 1, 1, 0, 2098236751180, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (89, NULL, NULL, NULL, 17566236751204, 1798236751204, 1798236751204, NULL, NULL, -5, 0, 0, NULL, 1, 0, NULL, 0, 0, 'priority-5', 'ranks', 'report@2', NULL, NULL, '\x81a16181a3646179ab7072696f72697479202d35', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (90, NULL, NULL, NULL, -13969763248768, 1798236751232, 1798236751232, NULL, NULL, 5, 0, 0, NULL, 1, 0, NULL, 0, 0, 'priority+5', 'ranks', 'report@2', NULL, NULL, '\x81a16181a3646179ab7072696f72697479202b35', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (91, NULL, NULL, NULL, 1798236751253, 1798236751253, 1798236751253, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'priority+0', 'ranks', 'report@2', NULL, NULL, '\x81a16181a3646179ab7072696f72697479202b30', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (92, NULL, NULL, NULL, 1798236751273, 1798236751273, 1798236751273, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'holds-key', 'keys', 'add', 'invoice:1', NULL, '\x81a16182a16108a16208', NULL, 0, 0, 1, 0, NULL, 300000000000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (93, NULL, NULL, NULL, 1798236751308, 1798236751308, 1798236751308, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'holds-key-for-years', 'keys', 'add', 'year', NULL, '\x81a16182a16108a16208', NULL, 0, 0, 2, 0, NULL, 300000000000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (94, NULL, NULL, NULL, 1798236751332, 1798236751332, 1798236751332, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'holds-key-until-started', 'keys', 'add', 'next', NULL, '\x81a16182a16108a16208', NULL, 0, 0, 0, 0, NULL, 300000000000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (95, NULL, NULL, NULL, 1798236751387, 1798236751387, 1798236751387, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'in-paused-queue', 'paused', 'report@2', NULL, NULL, '\x81a16181a3646179a6706175736564', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (96, NULL, NULL, NULL, 1798236751561, 1798236751561, 1798236751561, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'in-bounded-queue-1', 'bounded', 'report@2', NULL, NULL, '\x81a16181a3646179a9626f756e6465642031', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (97, NULL, NULL, NULL, 1798236751591, 1798236751591, 1798236751591, NULL, NULL, 0, 0, 0, NULL, 1, 0, NULL, 0, 0, 'in-bounded-queue-2', 'bounded', 'report@2', NULL, NULL, '\x81a16181a3646179a9626f756e6465642032', NULL, 0, 0, 1, 0, NULL, 3600000, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.callboard_jobs VALUES (76, 1, 38, NULL, 1798236749412, 1798236749412, 1798236749412, 1798236749637, NULL, 0, 0, 1, 1, 5, 0, 2, 0, 0, 'steps-failed', 'flows', 'settle', NULL, NULL, '\x81a16181a56f72646572a137', '\x93af436f6e6e656374696f6e4572726f72b7746865206d61696c207365727665722069732061776179d9c154726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d39667a6c5f7a62322f757067726164655f6d6f72652e7079222c206c696e652037322c20696e20736574746c650a20202020726169736520436f6e6e656374696f6e4572726f722822746865206d61696c20736572766572206973206177617922290a436f6e6e656374696f6e4572726f723a20746865206d61696c2073657276657220697320617761790a', 0, 0, 1, 0, NULL, 3600000, 1798236749455, 1798236749476, 1798236749550, 'node-3', 0.9, 'charged', 1798236749637, NULL, NULL, '\x91c50121990126a66e6f64652d33cf000001a2af433e8fcf000001a2af433ea4cf000001a2af433eeecf000001a2af433f45a46661696cc4ec93af436f6e6e656374696f6e4572726f72b7746865206d61696c207365727665722069732061776179d9c154726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c6520222f746d702f73686f702d39667a6c5f7a62322f757067726164655f6d6f72652e7079222c206c696e652037322c20696e20736574746c650a20202020726169736520436f6e6e656374696f6e4572726f722822746865206d61696c20736572766572206973206177617922290a436f6e6e656374696f6e4572726f723a20746865206d61696c2073657276657220697320617761790a', '\x82a772657365727665c4209200bd7265736572766520372c206265666f7265207468652075706772616465a6636861726765c41f9200bc63686172676520372c206265666f7265207468652075706772616465');
INSERT INTO public.callboard_keys VALUES ('invoice:1', 'holds-key', NULL);
INSERT INTO public.callboard_keys VALUES ('year', 'holds-key-for-years', 2098236751308);
INSERT INTO public.callboard_keys VALUES ('next', 'holds-key-until-started', NULL);
INSERT INTO public.callboard_limits VALUES ('stripe', 2, NULL, 1, NULL);
INSERT INTO public.callboard_limits VALUES ('account:*', 2, NULL, 1, NULL);
INSERT INTO public.callboard_limits VALUES ('api', 5, 2, 300000000, '\x9300ceb2d05e0092cd025702');
INSERT INTO public.callboard_minutes VALUES (29970611, 'a96e9da598d70e21.82746ab6b68eede4.20567.1387025:early', '\x95a66e6f64652d30a56561726c7901cb3f8a9fbe76c8b43981a56561726c799401000000');
INSERT INTO public.callboard_minutes VALUES (29970611, 'bc5e5fa3100597ba.82746ab6b68eede4.20565.1387022:held', '\x95a66e6f64652d31a468656c6402cb3fc8b4395810624e80');
INSERT INTO public.callboard_minutes VALUES (29970611, 'bc5e5fa3100597ba.82746ab6b68eede4.20565.1387022:orders', '\x95a66e6f64652d31a66f726465727301cb3f50624dd2f1a9fc81a66f72646572739400010000');
INSERT INTO public.callboard_minutes VALUES (29970611, 'bc5e5fa3100597ba.82746ab6b68eede4.20565.1387022:default', '\x95a66e6f64652d31a764656661756c7402cb3f70624dd2f1a9fc81a764656661756c749402010100');
INSERT INTO public.callboard_minutes VALUES (29970611, '', '\x9184a764656661756c749400020000a468656c649400000200a5676976656e9401000003a57269736b799401000000');
INSERT INTO public.callboard_news VALUES (57, 'unheard~a', 4, '\x920015');
INSERT INTO public.callboard_news VALUES (58, 'unseen', 8, NULL);
INSERT INTO public.callboard_news VALUES (59, '~', 8, '\x312031373631303136383431313932333136206b3a6163636f756e743a32');
INSERT INTO public.callboard_news VALUES (60, '~', 8, '\x312031373631303136383431313932333439206b3a6163636f756e743a32');
INSERT INTO public.callboard_news VALUES (61, '~', 8, '\x312031373631303136383431313932333738206b3a6163636f756e743a32');
INSERT INTO public.callboard_plans VALUES ('unheard', 1, '\x9301009296a16190c2c2cb0000000000000000c4010196a16291a161c2c2cb0000000000000000c40100', 1798236788040);
INSERT INTO public.callboard_plans VALUES ('chain', 2, '\x9301009396a16190c2c2cb0000000000000000c4010296a16291a161c2c2cb0000000000000000c4010196a16392a162a161c2c2cb0000000000000000c40100', 1798236799573);
INSERT INTO public.callboard_plans VALUES ('chord', 3, '\x9301009296a5706172747390c2c3cb0000000000000000c405020102010296a3656e6491a57061727473c2c2cb0000000000000000c40100', 1798236800178);
INSERT INTO public.callboard_plans VALUES ('grown', 3, '\x9301009396a466696e6490c2c2cb0000000000000000c4010296a5706167657390c2c3cb0000000000000000c40301010196a3656e6492a466696e64a57061676573c2c2cb0000000000000000c40100', 1798236806161);
INSERT INTO public.callboard_plans VALUES ('over', 4, '\x9301019296a46a6f627390c2c3cb0000000000000000c40302020296a667617468657291a46a6f6273c2c2cb0000000000000000c40102', 1798237346305);
INSERT INTO public.callboard_plans VALUES ('broken', 5, '\x9301029496a16190c2c2cb0000000000000000c4010296a16291a161c2c2cb0000000000000000c4010396a16392a161a162c2c2cb0000000000000000c4010096a47469647991a163c3c2cb0000000000000000c40102', 1798236806653);
INSERT INTO public.callboard_pools VALUES (1, 'default', 0, '[["default", 1]]', 2, 36);
INSERT INTO public.callboard_pools VALUES (1, 'orders', 1, '[["orders", 1]]', 1, 10);
INSERT INTO public.callboard_pools VALUES (1, 'held', 2, '[["held", 1]]', 2, 2);
INSERT INTO public.callboard_pools VALUES (5, 'given', 0, '[["given", 1]]', 2, 75);
INSERT INTO public.callboard_pools VALUES (6, 'flows', 0, '[["flows", 1]]', 5, 5);
INSERT INTO public.callboard_pools VALUES (6, 'limited', 1, '[["limited", 1]]', 4, 46);
INSERT INTO public.callboard_pools VALUES (6, 'narrow', 2, '[["narrow", 1]]', 1, 1);
INSERT INTO public.callboard_queues VALUES ('shared', 1, 1, NULL, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('early', 0, 1, NULL, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('ticks', 0, 1, NULL, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('risky', 0, 1, NULL, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('default', 0, 1, NULL, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('held', 0, 1, NULL, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('nobody', 0, 1, NULL, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('orders', 0, 1, NULL, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('slow', 0, 0, NULL, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('limited', 0, 1, NULL, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('narrow', 0, 0, NULL, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('flows', 0, 1, NULL, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('given', 0, 0, NULL, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('ranks', 0, 1, NULL, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('keys', 0, 1, NULL, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('paused', 1, 1, NULL, NULL, NULL);
INSERT INTO public.callboard_queues VALUES ('bounded', 0, 1, 60000, 2, NULL);
INSERT INTO public.callboard_results VALUES ('chain~a', -1, '\x920003');
INSERT INTO public.callboard_results VALUES ('chord~parts', 0, '\x92000a');
INSERT INTO public.callboard_results VALUES ('chord~parts', 2, '\x92000c');
INSERT INTO public.callboard_results VALUES ('over~jobs', 0, '\x920000');
INSERT INTO public.callboard_results VALUES ('over~jobs', 1, '\x920002');
INSERT INTO public.callboard_results VALUES ('over~jobs', 2, '\x920004');
INSERT INTO public.callboard_results VALUES ('broken~a', -1, '\x920005');
INSERT INTO public.callboard_results VALUES ('chord~parts', 4, '\x92000e');
INSERT INTO public.callboard_results VALUES ('grown~find', -1, '\x920003');
INSERT INTO public.callboard_results VALUES ('over~gather', -1, '\x920093000204');
INSERT INTO public.callboard_results VALUES ('broken~tidy', -1, '\x9200ab62726f6b656e2074696479');
INSERT INTO public.callboard_schedules VALUES ('fired', '0 0 1 1 *', 'UTC', 'all', 300000000, '\xde0012a46e616d65a87265706f72744032a9657870697265735f73c0ac6d61785f617474656d707473c0a974696d656f75745f73c0a76261636b6f6666c0a4626f6479c41381a16181a3646179aa7469636b206669726564a6756e69717565c0af756e697175655f706572696f645f73c0a764656c61795f73cb0000000000000000a467617465c0a57175657565a57469636b73af6861735f6661696c65645f686f6f6bc2ac756e697175655f756e74696c01a26964a56669726564ac61745f6d6f73745f6f6e6365c2ac726573756c745f74746c5f73cb40ac200000000000a87072696f7269747900a5656e74727992a0cf0000019b76daa800', 1767225600000, 1);
INSERT INTO public.callboard_schedules VALUES ('leap@0_0_29_2_any', '0 0 29 2 *', 'Asia/Tokyo', 'skip', 60, '\xde0012a46e616d65a46c656170ac61745f6d6f73745f6f6e6365c2a87072696f7269747900af6861735f6661696c65645f686f6f6bc2af756e697175655f706572696f645f73c0a4626f6479c40481a16180a76261636b6f6666c0a57175657565a66e6f626f6479a9657870697265735f73c0a764656c61795f73cb0000000000000000ac756e697175655f756e74696c01ac6d61785f617474656d707473c0a974696d656f75745f73c0a26964b16c65617040305f305f32395f325f616e79ac726573756c745f74746c5f73cb40ac200000000000a467617465c0a6756e69717565c0a5656e74727992bc6170703a757067726164655f6170702b757067726164655f6d6f7265c0', 1798236693611, 1);
INSERT INTO public.callboard_schedules VALUES ('owed', '0 0 1 1 *', 'UTC', 'once', 300000000, '\xde0012a46e616d65a87265706f72744032a9657870697265735f73c0ac6d61785f617474656d707473c0a974696d656f75745f73c0a76261636b6f6666c0a4626f6479c41281a16181a3646179a97469636b206f776564a6756e69717565c0af756e697175655f706572696f645f73c0a764656c61795f73cb0000000000000000a467617465c0a57175657565a463726f6eaf6861735f6661696c65645f686f6f6bc2ac756e697175655f756e74696c01a26964a46f776564ac61745f6d6f73745f6f6e6365c2ac726573756c745f74746c5f73cb40ac200000000000a87072696f7269747900a5656e74727992a0c0', 1735164750824, 1);
INSERT INTO public.callboard_schedules VALUES ('resting', '0 0 1 1 *', 'UTC', 'all', 300000000, '\xde0012a46e616d65a87265706f72744032a9657870697265735f73c0ac6d61785f617474656d707473c0a974696d656f75745f73c0a76261636b6f6666c0a4626f6479c41581a16181a3646179ac7469636b2072657374696e67a6756e69717565c0af756e697175655f706572696f645f73c0a764656c61795f73cb0000000000000000a467617465c0a57175657565a463726f6eaf6861735f6661696c65645f686f6f6bc2ac756e697175655f756e74696c01a26964a772657374696e67ac61745f6d6f73745f6f6e6365c2ac726573756c745f74746c5f73cb40ac200000000000a87072696f7269747900a5656e74727992a0c0', 127962972750928, 1);
INSERT INTO public.callboard_schedules VALUES ('kept', '0 0 29 2 *', 'UTC', 'skip', 60, '\xde0012a46e616d65a87265706f72744032a9657870697265735f73c0ac6d61785f617474656d707473c0a974696d656f75745f73c0a76261636b6f6666c0a4626f6479c41682a16181a3646179a46b657074a16c91a56f74686572a6756e69717565c0af756e697175655f706572696f645f73c0a764656c61795f73cb0000000000000000a467617465c41194a66e6f626f647991a56f74686572c000a57175657565a66e6f626f6479af6861735f6661696c65645f686f6f6bc2ac756e697175655f756e74696c01a26964a46b657074ac61745f6d6f73745f6f6e6365c2ac726573756c745f74746c5f73cb40ac200000000000a87072696f7269747900a5656e74727992a473686f70c0', 1798236751073, 1);
INSERT INTO public.callboard_schedules VALUES ('dropped', '0 0 29 2 *', 'UTC', 'skip', 60, '\xde0012a46e616d65a87265706f72744032a9657870697265735f73c0ac6d61785f617474656d707473c0a974696d656f75745f73c0a76261636b6f6666c0a4626f6479c41982a16181a3646179a764726f70706564a16c91a56f74686572a6756e69717565c0af756e697175655f706572696f645f73c0a764656c61795f73cb0000000000000000a467617465c41194a66e6f626f647991a56f74686572c000a57175657565a66e6f626f6479af6861735f6661696c65645f686f6f6bc2ac756e697175655f756e74696c01a26964a764726f70706564ac61745f6d6f73745f6f6e6365c2ac726573756c745f74746c5f73cb40ac200000000000a87072696f7269747900a5656e74727992a473686f70c0', 1798236751073, 1);
INSERT INTO public.callboard_schedules VALUES ('every-minute', '* * * * *', 'UTC', 'once', 300000000, '\xde0012a46e616d65a87265706f72744032a9657870697265735f73c0ac6d61785f617474656d707473c0a974696d656f75745f73c0a76261636b6f6666c0a4626f6479c41582a16181a3646179a463726f6ea17491a463726f6ea6756e69717565c0af756e697175655f706572696f645f73c0a764656c61795f73cb0000000000000000a467617465c0a57175657565a463726f6eaf6861735f6661696c65645f686f6f6bc2ac756e697175655f756e74696c01a26964ac65766572792d6d696e757465ac61745f6d6f73745f6f6e6365c2ac726573756c745f74746c5f73cb40ac200000000000a87072696f7269747900a5656e74727992a0c0', 1798236751724, 1);
INSERT INTO public.callboard_schedules VALUES ('add@30_2_29_2_any', '30 2 29 2 *', 'Europe/Berlin', 'skip', 60, '\xde0012a46e616d65a3616464a9657870697265735f73c0ac6d61785f617474656d707473c0a974696d656f75745f73c0a76261636b6f6666c0a4626f6479c40a81a16182a16109a16209a6756e69717565c0af756e697175655f706572696f645f73c0a764656c61795f73cb0000000000000000a467617465c0a57175657565a764656661756c74af6861735f6661696c65645f686f6f6bc2ac756e697175655f756e74696c01a26964b16164644033305f325f32395f325f616e79ac61745f6d6f73745f6f6e6365c2ac726573756c745f74746c5f73cb41b1e1a300000000a87072696f7269747900a5656e74727992a0c0', 1798236751739, 1);
INSERT INTO public.callboard_schema VALUES ('0010');
INSERT INTO public.callboard_sessions OVERRIDING SYSTEM VALUE VALUES (1, 1798236689635, 113, 2, 1798236692498, NULL, 20565, 'node-1', 'bc5e5fa3100597ba.82746ab6b68eede4.20565.1387022', 'shop.example', '0.2.0.dev0', '/tmp/shop-9fzl_zb2/callboard/nodes/node-1-f15e7f8d2828.sock', NULL, '08af9780ed092c79e8f850f94506af51280dabfb63d9b7b38d6be090825c7c5414f1ea7e9e5ac30f8b395aac32a10b122f3ee8b22d83b4ea2c35e6e5ea9acaf6effc9eb55eed~kunsealed', 1798236750146);
INSERT INTO public.callboard_sessions OVERRIDING SYSTEM VALUE VALUES (4, 1798236710567, 6, 2, 1798236713312, 1798236715986, 21243, 'lost-2', 'e291f92caf479da8.82746ab6b68eede4.21243.1389016', 'shop.example', '0.2.0.dev0', '/tmp/shop-9fzl_zb2/callboard/nodes/lost-2-bc43d6921eec.sock', 'its process has ended', '08af9780ed092c79e8f80c8f48cb250e0df1707c14ff7387af18e3ae4efa329881ca9a35d3891990383ef3692850f94506af51280dabfb63d9b7b38d6868e83de36be090825c7c5414f1ea7e9e5ac30f8b395aac3293503576949605b7cd38a10b122f3ea76f47a688d6ea44d62bd943a435c5e6640de835e8b22d83b4e9da0bd78fea2c35e6e5ea9acaf6effbc63139ddfc9eb55eed~kunsealed', 1798236715522);
INSERT INTO public.callboard_sessions OVERRIDING SYSTEM VALUE VALUES (3, 1798236699397, 6, 2, 1798236701916, 1798236704426, 20883, 'lost-1', '60445c529da09055.82746ab6b68eede4.20883.1388034', 'shop.example', '0.2.0.dev0', '/tmp/shop-9fzl_zb2/callboard/nodes/lost-1-513b68819421.sock', 'its process has ended', '08af9780ed092c79e8f80c8f48cb250e0df1707c14ff7387af18e3ae4efa329881ca9a35d3891990383ef3692850f94506af51280dabfb63d9b7b38d6868e83de36be090825c7c5414f1ea7e9e5ac30f8b395aac3293503576949605b7cd38a10b122f3ea76f47a688d6ea44d62bd943a435c5e6640de835e8b22d83b4e9da0bd78fea2c35e6e5ea9acaf6effbc63139ddfc9eb55eed~kunsealed', 1798236704079);
INSERT INTO public.callboard_sessions OVERRIDING SYSTEM VALUE VALUES (2, 1798236691346, 2, 2, 1798236694078, 1798236694331, 20567, 'node-0', 'a96e9da598d70e21.82746ab6b68eede4.20567.1387025', 'shop.example', '0.2.0.dev0', '/tmp/shop-9fzl_zb2/callboard/nodes/node-0-4178b620887b.sock', 'closed by its node', '08af9780ed092c79e8f80c8f48cb250e0df1707c14ff7387af18e3ae4efa329881ca9a35d3891990383ef3692850f94506af51280dabfb63d9b7b38d6868e83de36be090825c7c5414f1ea7e9e5ac30f8b395aac3293503576949605b7cd38a10b122f3ea76f47a688d6ea44d62bd943a435c5e6640de835e8b22d83b4e9da0bd78fea2c35e6e5ea9acaf6effbc63139ddfc9eb55eed~kunsealed', 1798236694142);
INSERT INTO public.callboard_sessions OVERRIDING SYSTEM VALUE VALUES (5, 1798236724519, 44, 2, 1798236727380, NULL, 21579, 'node-2', '63f8ec752e124166.82746ab6b68eede4.21579.1390225', 'shop.example', '0.2.0.dev0', '/tmp/shop-9fzl_zb2/callboard/nodes/node-2-492ee7e84252.sock', NULL, '08af9780ed092c79e8f850f94506af51280dabfb63d9b7b38d6be090825c7c5414f1ea7e9e5ac30f8b395aac32a10b122f3ee8b22d83b4ea2c35e6e5ea9acaf6effc9eb55eed~kunsealed', 1798236749671);
INSERT INTO public.callboard_sessions OVERRIDING SYSTEM VALUE VALUES (6, 1798236734995, 25, 2, 1798236738746, NULL, 21959, 'node-3', '24711b65b7d5cc2f.82746ab6b68eede4.21959.1391339', 'shop.example', '0.2.0.dev0', '/tmp/shop-9fzl_zb2/callboard/nodes/node-3-d89f2cf37dc1.sock', NULL, '08af9780ed092c79e8f80c8f48cb250e0df1707c14ff7387af18e3ae4efa329881ca9a35d3891990383ef3692850f94506af51280dabfb63d9b7b38d6868e83de36be090825c7c5414f1ea7e9e5ac30f8b395aac3293503576949605b7cd38a10b122f3ea76f47a688d6ea44d62bd943a435c5e6640de835e8b22d83b4e9da0bd78fea2c35e6e5ea9acaf6effbc63139ddfc9eb55eed~kunsealed', 1798236750307);
INSERT INTO public.callboard_store VALUES (1, 2, 'b2d5658b0094441daa7aba25d3c6544b', 1, 'bc5e5fa3100597ba.82746ab6b68eede4.20565.1387022', '56a92e7d539b4e37b31128c7c318579c', 'store', 1);
SELECT pg_catalog.setval('public.callboard_jobs_n', 97, true);
SELECT pg_catalog.setval('public.callboard_news_n_seq', 61, true);
SELECT pg_catalog.setval('public.callboard_sessions_session_seq', 6, true);
SELECT pg_catalog.setval('public.callboard_tokens', 40, true);
ALTER TABLE ONLY public.callboard_bell
    ADD CONSTRAINT callboard_bell_pkey PRIMARY KEY (one);
ALTER TABLE ONLY public.callboard_cluster_locks
    ADD CONSTRAINT callboard_cluster_locks_pkey PRIMARY KEY (name);
ALTER TABLE ONLY public.callboard_cluster_messages
    ADD CONSTRAINT callboard_cluster_messages_pkey PRIMARY KEY (n);
ALTER TABLE ONLY public.callboard_cluster_nodes
    ADD CONSTRAINT callboard_cluster_nodes_pkey PRIMARY KEY (boot_id);
ALTER TABLE ONLY public.callboard_cluster
    ADD CONSTRAINT callboard_cluster_pkey PRIMARY KEY (one);
ALTER TABLE ONLY public.callboard_cluster_sent
    ADD CONSTRAINT callboard_cluster_sent_pkey PRIMARY KEY (one);
ALTER TABLE ONLY public.callboard_counts
    ADD CONSTRAINT callboard_counts_pkey PRIMARY KEY (queue, shard);
ALTER TABLE ONLY public.callboard_desired
    ADD CONSTRAINT callboard_desired_pkey PRIMARY KEY (queue, node);
ALTER TABLE ONLY public.callboard_draining
    ADD CONSTRAINT callboard_draining_pkey PRIMARY KEY (node);
ALTER TABLE ONLY public.callboard_gated
    ADD CONSTRAINT callboard_gated_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.callboard_held
    ADD CONSTRAINT callboard_held_pkey PRIMARY KEY (session, queue, side);
ALTER TABLE ONLY public.callboard_jobs
    ADD CONSTRAINT callboard_jobs_pkey PRIMARY KEY (n);
ALTER TABLE ONLY public.callboard_keys
    ADD CONSTRAINT callboard_keys_pkey PRIMARY KEY (unique_key);
ALTER TABLE ONLY public.callboard_limits
    ADD CONSTRAINT callboard_limits_pkey PRIMARY KEY (name);
ALTER TABLE ONLY public.callboard_minutes
    ADD CONSTRAINT callboard_minutes_pkey PRIMARY KEY (minute, part);
ALTER TABLE ONLY public.callboard_news
    ADD CONSTRAINT callboard_news_pkey PRIMARY KEY (n);
ALTER TABLE ONLY public.callboard_plans
    ADD CONSTRAINT callboard_plans_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.callboard_pools
    ADD CONSTRAINT callboard_pools_pkey PRIMARY KEY (session, pool);
ALTER TABLE ONLY public.callboard_queues
    ADD CONSTRAINT callboard_queues_pkey PRIMARY KEY (queue);
ALTER TABLE ONLY public.callboard_results
    ADD CONSTRAINT callboard_results_pkey PRIMARY KEY (step, place);
ALTER TABLE ONLY public.callboard_schedules
    ADD CONSTRAINT callboard_schedules_pkey PRIMARY KEY (name);
ALTER TABLE ONLY public.callboard_schema
    ADD CONSTRAINT callboard_schema_pkc PRIMARY KEY (version_num);
ALTER TABLE ONLY public.callboard_sessions
    ADD CONSTRAINT callboard_sessions_pkey PRIMARY KEY (session);
ALTER TABLE ONLY public.callboard_store
    ADD CONSTRAINT callboard_store_pkey PRIMARY KEY (one);
CREATE INDEX callboard_gated_line ON public.callboard_gated USING btree (line, place, id);
CREATE INDEX callboard_jobs_alone ON public.callboard_jobs USING btree (session) WHERE ((state = ANY (ARRAY[2, 3])) AND (losses >= 2));
CREATE INDEX callboard_jobs_delayed ON public.callboard_jobs USING btree (due_ms, n) WHERE (state = 0);
CREATE INDEX callboard_jobs_expires ON public.callboard_jobs USING btree (expires_ms) WHERE ((expires_ms IS NOT NULL) AND (state = ANY (ARRAY[0, 1])) AND (step = 0));
CREATE INDEX callboard_jobs_held ON public.callboard_jobs USING btree (session, state) WHERE (state = ANY (ARRAY[2, 3]));
CREATE UNIQUE INDEX callboard_jobs_id ON public.callboard_jobs USING btree (id);
CREATE INDEX callboard_jobs_isolated ON public.callboard_jobs USING btree (queue, rank, n) WHERE ((state = 1) AND (losses >= 2));
CREATE INDEX callboard_jobs_over ON public.callboard_jobs USING btree (state, finished_ms, n) WHERE (state >= 4);
CREATE INDEX callboard_jobs_ready ON public.callboard_jobs USING btree (queue, rank, n) WHERE ((state = 1) AND (losses < 2));
CREATE INDEX callboard_jobs_results ON public.callboard_jobs USING btree (result_until_ms) WHERE (result IS NOT NULL);
CREATE INDEX callboard_keys_until ON public.callboard_keys USING btree (until_ms) WHERE (until_ms IS NOT NULL);
CREATE INDEX callboard_plans_look ON public.callboard_plans USING btree (look_ms);
CREATE UNIQUE INDEX callboard_sessions_live ON public.callboard_sessions USING btree (node) WHERE (ended_ms IS NULL);
