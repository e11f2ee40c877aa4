CREATE TABLE customers AS SELECT id, md5(id::text) AS name FROM generate_series(1, 20000) AS id;
-- As long as a larger import takes.
SELECT pg_sleep(3);
