-- MySQL or MariaDB, as WordPress uses it: an ordinary user, zero dates, emoji and serialised options.
set sql_mode = '';
set names utf8mb4;
create table wp_posts (
  id bigint unsigned auto_increment primary key, post_date datetime not null default '0000-00-00 00:00:00',
  post_content longtext, fulltext key (post_content)
) charset utf8mb4;
create table wp_options (option_name varchar(191) primary key, option_value longblob) charset utf8mb4;
insert into wp_posts (post_content) values ('Tea 🍵\nCREATE DEFINER=`a`@`b` FUNCTION');
insert into wp_options values ('cron', 'a:1:{s:3:"\0*\0";}'), ('icon', x'00ff0d0a5c27');
create view drafts as select id from wp_posts;
