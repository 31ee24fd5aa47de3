-- PostgreSQL, with the features of a forum or forge such as Discourse or GitLab: roles, partitions, triggers, row
-- security, a materialised view and large objects.
create role forum login password 'example';
create role auditor;
grant auditor to forum;
create database forum owner forum;
\c forum
create extension hstore;
create extension btree_gist;
set role forum;
create table posts (id serial, day date, body text, words tsvector, tags hstore, primary key (id, day)) partition by range (day);
create table posts_2025 partition of posts for values from ('2025-01-01') to ('2026-01-01');
create table posts_later partition of posts default;
create function index_post() returns trigger language plpgsql as $$begin new.words = to_tsvector('english', new.body); return new; end$$;
create trigger index_post before insert on posts for each row execute function index_post();
create table bans (member int, during tstzrange, exclude using gist (member with =, during with &&));
alter table bans enable row level security;
create policy everyone on bans to auditor using (true);
grant select on bans to auditor;
insert into posts (day, body, tags) select date '2025-06-01' + n, 'running posts ' || n, 'a=>b' from generate_series(1, 400) n;
insert into bans values (1, '[2025-01-01, 2025-02-01)');
create materialized view busy as select day, count(*) from posts group by day;
create table uploads as select lo_from_bytea(0, 'an attachment') as content;
