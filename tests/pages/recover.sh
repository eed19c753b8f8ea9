. /pages/loaded-snapshots.sh
# A time that the log archive has.
until TIME=$(vault read -format=json sys/storage/raft/snapshot-auto/status/hourly | jq -er '.data.archive_periods[0].to'); do
    sleep 0.2
done
