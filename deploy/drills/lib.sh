# What the drills have in common; sourced by each. Data is written before and compared afterwards.
# shellcheck shell=bash
set -euo pipefail
# shellcheck source=/dev/null
. "${DRILL:?name the file that describes the cluster: see example.conf}"
: "${VAULT_TOKEN:?a token that may do everything}"
export VAULT_TOKEN
work=$(mktemp -d)
trap 'touch "$work/enough"; wait; rm -rf "$work"' EXIT
read -ra nodes <<<"$NODES"

step() { printf '\n==> %s\n' "$*"; }
fail() { printf 'FAILED: %s\n' "$*" >&2; exit 1; }

# The client, asking a node.
at() { local node=$1; shift; VAULT_ADDR=$(address "$node") vault "$@"; }

# The status that a node's health has; 000 if it does not answer.
health() { curl -sk -m 5 -o /dev/null -w '%{http_code}' "$(address "$1")/v1/sys/health" || true; }

# Waits until a command succeeds: within SECONDS WHAT COMMAND...
within() {
    local end=$((SECONDS + $1)) what=$2
    shift 2
    until "$@" >"$work/last" 2>&1; do
        [ $SECONDS -lt $end ] || { cat "$work/last" >&2; fail "still waiting: $what"; }
        sleep 0.5
    done
}

active() {
    local node
    for node in "${nodes[@]}"; do
        [ "$(health "$node")" != 200 ] || { echo "$node"; return; }
    done
    return 1
}
serves() { [[ $(health "$1") == @(200|429) ]]; }
is() { [ "$(health "$1")" = "$2" ]; }
# An emptied node is listed twice until it has caught up: as its lost voter, and as the learner that replaces it.
has_voters() {
    local voters='.data.config.servers | group_by(.node_id) | map(select(all(.voter))) | length'
    [ "$(at "$(active)" operator raft list-peers -format=json | jq "$voters")" = "$1" ]
}
writes() { at "$(active)" kv put drill/alive at="$SECONDS"; }
empty() { on "$1" <<<"rm -rf '$DATA'/*"; }

begin() { start "$1"; within 60 "$1 answers" answers "$1"; unseal "$1" "${2:-old}"; }
answers() { [ "$(health "$1")" != 000 ]; }

# A request with the token: ask NODE PATH CURL-OPTION...
ask() {
    local url
    url="$(address "$1")/v1/$2"
    shift 2
    curl -sSf -m 10 ${VAULT_CACERT:+--cacert "$VAULT_CACERT"} -H "@$work/token" "$@" "$url"
}

# A client that writes and reads all the time, through one node after the other, until `end_load`: what was acknowledged through
# one is there through the next. Like a load balancer, it skips a node that does not serve. A read fails if no node answers it.
begin_load() {
    step "A client begins to write and to read"
    (umask 077 && printf 'X-Vault-Token: %s' "$VAULT_TOKEN" >"$work/token")
    at "$(active)" secrets enable -path=load -version=1 kv
    : >"$work/acknowledged"
    load &
    load=$!
}
load() {
    local number=0 node status refusals
    while other; do
        number=$((number + 1))
        until ask "$node" "load/$number" -d "{\"number\":$number}"; do sleep 0.1; other; done
        echo "$number $EPOCHREALTIME" >>"$work/acknowledged"
        other
        refusals=0
        until status=$(ask "$node" "load/$number" --no-fail -o "$work/read" -w '%{http_code}') &&
            [[ $status == @(200|404) ]]; do
            [ $((++refusals)) != ${#nodes[@]} ] || echo "$number" >>"$work/unread"
            other
        done
        [ "$(jq .data.number "$work/read")" = "$number" ] || echo "$number" >>"$work/stale"
    done
} 2>/dev/null
# The node that the client asks next.
other() {
    [ ! -e "$work/enough" ] || exit 0
    turn=$((${turn:-0} + 1)) node=${nodes[turn % ${#nodes[@]}]}
}
end_load() {
    touch "$work/enough"
    wait "$load"
    step "Everything that was acknowledged to the client is there"
    ask "$(active)" "load?list=true" | jq -r '.data.keys[]' | sort >"$work/there"
    cut -d' ' -f1 "$work/acknowledged" | sort | comm -23 - "$work/there" >"$work/lost"
    [ ! -s "$work/lost" ] || fail "lost: $(tr '\n' ' ' <"$work/lost")"
    [ ! -e "$work/stale" ] || fail "read wrongly: $(tr '\n' ' ' <"$work/stale")"
    [ ! -e "$work/unread" ] || fail "no node answered the read of: $(tr '\n' ' ' <"$work/unread")"
    awk '{ if (NR > 1 && $2 - last > longest) longest = $2 - last; last = $2 }
        END { printf "%d writes and reads, the longest pause between two was %.1f s\n", NR, longest }' "$work/acknowledged"
}

# Everything that the drill has written, as one hash; read through a node.
digest() {
    local number
    { for number in {1..6}; do at "$1" kv get -format=json "drill/$number" | jq -S .data.data; done
      at "$1" policy read drill; at "$1" secrets list; } | sha256sum
}
remember() {
    step "Write data to compare afterwards"
    at "$(active)" secrets enable -path=drill -version=2 kv >/dev/null 2>&1 || true
    within 20 "the engine is there" writes
    local number
    for number in {1..6}; do at "$(active)" kv put "drill/$number" value="$number-$RANDOM" >/dev/null; done
    at "$(active)" policy write drill - <<<'path "drill/*" { capabilities = ["read"] }' >/dev/null
    digest "$(active)" >"$work/before"
}
same_data() { digest "$1" >"$work/after" && cmp "$work/before" "$work/after"; }
compare() {
    step "The data is the same through every node"
    local node
    for node in "${nodes[@]}"; do
        within 60 "$node serves" serves "$node"
        within 20 "the data through $node" same_data "$node"
    done
    at "$(active)" operator raft list-peers
}
