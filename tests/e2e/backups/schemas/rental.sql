-- MySQL or MariaDB, with the features of Sakila: stored functions, triggers, an event, and nested views of another account.
create user clerk identified by 'example';
grant all on orders.* to clerk;
create table film (id int primary key, title varchar(50), rate decimal(4, 2), rating enum('G', 'R'), details json);
create table film_log (id int, foreign key (id) references film (id));
create definer = clerk trigger log_film after insert on film for each row insert into film_log values (new.id);
-- With a binary log, MySQL creates a function without DETERMINISTIC only while this is on.
set global log_bin_trust_function_creators = 1;
create definer = clerk function price(film_id int) returns decimal(4, 2) return (select rate from film where id = film_id);
set global log_bin_trust_function_creators = 0;
create procedure discount() update film set rate = rate / 2;
create definer = clerk event tidy on schedule every 1 year starts '2036-01-01' do delete from film_log;
create definer = clerk view a_prices as select id, price(id) as price from film;
create definer = clerk view b_cheap as select id from a_prices where price < 3;
insert into film values (1, 'Tea', 2.99, 'G', '{"a": 1}'), (2, 'Milk', 4.99, 'R', null);
