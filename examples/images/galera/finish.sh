# Replaces the packages' maintainer scripts. Runs in the image's root directory.
echo 'mysql:x:101:101:mysql:/var/lib/mysql:/bin/sh' >>etc/passwd
echo 'mysql:x:101:' >>etc/group
rm -f usr/bin/awk
ln -s mawk usr/bin/awk
rm -f etc/mysql/my.cnf
printf '!includedir /etc/mysql/mariadb.conf.d/\n' >etc/mysql/my.cnf
rm -rf etc/mysql/conf.d etc/mysql/mariadb.conf.d/*
cat >etc/mysql/mariadb.conf.d/galera.cnf <<'CNF'
[mysqld]
user = mysql
datadir = /var/lib/mysql
socket = /run/mysqld/mysqld.sock
bind_address = 0.0.0.0
skip_name_resolve = on
binlog_format = ROW
default_storage_engine = InnoDB
innodb_autoinc_lock_mode = 2
# The cluster keeps what a single member may lose in a power cut.
innodb_flush_log_at_trx_commit = 2
innodb_buffer_pool_size = 64M
innodb_log_file_size = 16M
performance_schema = off
# The entrypoint enables replication after it has initialized the data directory.
wsrep_on = off
wsrep_cluster_address = gcomm://
wsrep_provider = /usr/lib/galera/libgalera_smm.so
wsrep_provider_options = "gcache.size=32M"
wsrep_sst_method = rsync
# A read sees earlier writes on other members.
wsrep_sync_wait = 1
[client]
socket = /run/mysqld/mysqld.sock
CNF
# Keeps only the tools that the server, its scripts and an operator need.
(cd usr/bin && ls mariadb* mysql* aria_* myisam* innochecksum 2>/dev/null) | while read -r program; do
	case $program in
	mariadb | mariadb-admin | mariadb-dump | mariadb-install-db | mysql | mysqladmin | mysqldump) ;;
	*) rm -f "usr/bin/$program" ;;
	esac
done
