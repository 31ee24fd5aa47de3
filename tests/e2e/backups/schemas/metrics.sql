-- TimescaleDB, as Zabbix or Home Assistant's recorders use it.
create database metrics;
\c metrics
create extension timescaledb;
create table readings (time timestamptz, sensor int, value float, primary key (time, sensor));
select create_hypertable('readings', 'time');
insert into readings select timestamptz '2026-01-01' + n * interval '1h', n % 3, n / 7.0 from generate_series(1, 1000) n;
