. /pages/loaded-snapshots.sh
