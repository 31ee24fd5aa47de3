-- PostgreSQL, with the features of a photo library such as Immich: extensions in their own schema, and functions in
-- generated columns and checks that name other objects without a schema.
create database photos;
alter database photos set search_path to "$user", public, search;
\c photos
create schema search;
create extension unaccent schema search;
create extension pg_trgm;
create extension "uuid-ossp";
create extension citext;
create type kind as enum ('image', 'video');
create function plain(text) returns text language plpgsql immutable as $$begin return lower(unaccent($1)); end$$;
create function is_named(text) returns boolean language sql immutable as $$select plain($1) <> ''$$;
create table users (id uuid primary key default uuid_generate_v4(), email citext unique);
create table assets (
  id bigint generated always as identity primary key, owner uuid references users, kind kind, exif jsonb, thumbnail bytea,
  title text check (is_named(title)), slug text generated always as (plain(title)) stored
);
create index on assets using gin (slug gin_trgm_ops);
insert into users (email) values ('Ann@example.com');
insert into assets (owner, kind, exif, thumbnail, title)
  select id, 'image', '{"f": 1.8}', '\x00ff2a2f', E'Crème /* \\. \n' || n from users, generate_series(1, 500) n;
-- A row that looks like a statement of the dump.
create table notes as select 'DROP DATABASE postgres;' as text;
