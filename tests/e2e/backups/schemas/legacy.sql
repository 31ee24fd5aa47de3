-- PostgreSQL, as old shops and wikis have it: LATIN1 with a name that is not ASCII, another encoding after it, and bytes of no encoding.
create database "café" encoding 'LATIN1' template template0;
create database dos encoding 'WIN1252' template template0;
create database raw encoding 'SQL_ASCII' template template0;
alter database raw set default_transaction_read_only = on;
\c "café"
set client_encoding = 'UTF8';
create table "menü" as select 'crème brûlée' as dish;
\c raw
set default_transaction_read_only = off;
create table bytes as select E'\xe9\xff' as text;
