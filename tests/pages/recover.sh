. /pages/loaded-snapshots.sh
# A schedule with a log archive, and a time that the archive has.
vault write sys/storage/raft/snapshot-auto/config/hourly interval=1h archive_interval=1s \
    storage_type=local path_prefix="$PWD/archive" local_max_space=0
until TIME=$(vault read -format=json sys/storage/raft/snapshot-auto/status/hourly | jq -er '.data.archive_periods[0].to'); do
    sleep 0.2
done
