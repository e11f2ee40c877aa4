#!/bin/sh
# Like the official image, creates a database in an empty volume, and starts MariaDB.
set -eu
install -d -o mysql -g mysql /run/mysqld /var/lib/mysql
[ -d /var/lib/mysql/mysql ] || mariadb-install-db --user=mysql --skip-test-db --skip-name-resolve --innodb-log-file-size=8M
cat >/run/mysqld/init.sql <<END
CREATE DATABASE IF NOT EXISTS wordpress;
GRANT ALL ON wordpress.* TO wordpress IDENTIFIED BY '$DB_PASSWORD';
END
exec mariadbd --user=mysql --bind-address=0.0.0.0 --skip-name-resolve --innodb-log-file-size=8M --init-file=/run/mysqld/init.sql
