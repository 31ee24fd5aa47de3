# Defines two functions for restic's job. Each gets the volume's folder, and fails with a line on stderr if it finds a
# database there that the pattern EXCLUDED does not match:
#   check_before  finds running servers if HAS_WRITERS is set, and notes the time in the file $began
#   check_after   finds the databases whose files have changed since then
# UNSAVED is the name of a file that counts as the snapshot of a running Redis. $notes is a temporary folder.
#
# - PostgreSQL, MySQL, MariaDB and MongoDB must be stopped. Each has a file that shows that it runs.
# - The files of a running Redis lack its newest keys, or all of them. Its node reports that: see live_copy.py.
# - SQLite documents a copy as safe while no transaction writes. A copy of files that have not changed is what a crash
#   would leave, so it and all other databases are refused only if their files have changed during the copy.
# - CouchDB documents a copy as safe at any time.
# shellcheck disable=SC2154 # save.sh sets `notes`

report() {
  [ -e "$1" ] && ! printf '%s\n' "$1" | grep -Eqx -- "${EXCLUDED:-/}" || return 1
  printf '%s %s\n' "${1#"$volume"/}" "$2" >&2
}

is_server() {
  case ${1##*/} in
  postmaster.pid) report "${1%/*}/PG_VERSION" 'belongs to a running PostgreSQL' ;;
  ibtmp1) report "${1%/*}/ibdata1" 'belongs to a running MySQL or MariaDB' ;;
  mongod.lock) [ -s "$1" ] && report "${1%/*}/WiredTiger" 'belongs to a running MongoDB' ;;
  "$UNSAVED") report "$1" 'may lack the newest keys of a running Redis' ;;
  *) return 1 ;;
  esac
}

has() { for name; do [ -e "$folder/$name" ] || return; done; }
has_name() {
  case $1 in
  *.trace.db) return 1 ;; # H2's error log
  *.db | *.mdb | *.duckdb | *.sqlite | *.sqlite3) ;;
  *.mdf | *.ndf | *.ldf | *.fdb) ;;                                         # SQL Server, Firebird
  */seg0/c*.dat | */log/log[0-9]*.dat) ;;                                   # Derby
  */wal/*.wal | *.tsm) ;;                                                   # InfluxDB, etcd
  */commitlog/CommitLog-*.log) ;;                                           # Cassandra, ScyllaDB
  */neostore | */neostore.*) ;;                                             # Neo4j
  */translog/translog*.tlog | */translog/translog.ckp) ;;                   # Elasticsearch, OpenSearch
  */streams/*/msgs/*.blk) ;;                                                # NATS
  */msg_stores/vhosts/* | */quorum/*@*/*.wal | */coordination/*@*/*.wal) ;; # RabbitMQ
  */version-2/log.* | */version-2/snapshot.*) ;;                            # ZooKeeper
  *) return 1 ;;
  esac
}

has_neighbours() {
  folder=${1%/*} file=${1##*/}
  case $file in LOG | LOG.old*) return 1 ;; esac
  has CURRENT LOCK || # LevelDB, RocksDB
    { has LOCK && set -- "$folder"/marker.manifest.* && [ -e "$1" ]; } ||                        # Pebble
    has MANIFEST KEYREGISTRY ||                                                                  # Badger
    { has write.lock && set -- "$folder"/segments_* && [ -e "$1" ]; } ||                         # Lucene
    has checksums.txt columns.txt count.txt ||                                                   # ClickHouse
    has metaindex.bin index.bin ||                                                               # VictoriaMetrics
    has "$file-wal" "$file-shm" ||                                                               # SQLite, also if it is encrypted
    has "${file%.log}.timeindex" leader-epoch-checkpoint ||                                      # Kafka
    case $folder in */wal | */wbl | */chunks_head) has ../wal ../chunks_head ;; *) false ;; esac # Prometheus
}

has_header() {
  case $(od -An -v -tx1 -N20 "$1" 2>/dev/null | tr -d ' \n') in
  53514c69746520666f726d6174203300*) ;;                                                   # SQLite
  ????????????????4455434b*) ;;                                                           # DuckDB
  ????????????????????????????????edda0ced | ????????????????????????????????dec0efbe) ;; # bbolt, LMDB
  *) return 1 ;;
  esac
}

is_database() {
  main=${1%-wal}
  main=${main%-journal}
  [ ! -f "${main%.wal}" ] || main=${main%.wal}
  has_name "$main" || has_neighbours "$main" || has_header "$main" || return
  report "$main" 'belongs to a database, and was changed during the copy'
}

find_none() {
  is_bad=$1; shift
  find "$volume" -type f "$@" 2>/dev/null | while IFS= read -r file; do ! $is_bad "$file" || exit 1; done
}

check_before() {
  volume=$1 began=$notes/began
  : >"$began"
  [ -z "$HAS_WRITERS" ] ||
    find_none is_server '(' -name postmaster.pid -o -name ibtmp1 -o -name mongod.lock -o -name "$UNSAVED" ')' || return
  sleep 1 # BusyBox compares whole seconds
}

is_changing() { is_server "$1" || is_database "$1"; }
check_after() { find_none is_changing -newer "$began"; }
