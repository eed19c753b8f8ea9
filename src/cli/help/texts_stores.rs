//! Descriptions of the commands for stores, leases, policies, mounts and the cluster.

use super::texts::{CommandHelp, help_entry};

pub(super) const KV: &[CommandHelp] = &[
    help_entry(
        "kv",
        "This command groups the subcommands for the KV secrets engine, versions 1 and 2. They detect the version. \
         With -mount, paths are relative to the mount.",
        &[
            ("Write a secret", "kv put -mount=secret app password=x"),
            ("Read it", "kv get -mount=secret app"),
            ("Read an older version", "kv get -mount=secret -version=1 app"),
            ("Show its versions and settings", "kv metadata get -mount=secret app"),
        ],
    ),
    help_entry(
        "kv copy",
        "Copies a secret with all versions and metadata, within or between mounts. A source with a trailing slash is \
         a folder. The token needs permission to read and write each secret. Nothing is replaced without -overwrite.",
        &[
            ("Copy a secret", "kv copy secret/app secret/app-test"),
            ("Copy a folder", "kv copy secret/team/ archive/team/"),
        ],
    ),
    help_entry(
        "kv delete",
        "Deletes a secret. KV version 2 soft-deletes the latest or the given versions, which `kv undelete` restores. \
         KV version 1 deletes permanently.",
        &[
            ("Delete the newest version", "kv delete -mount=secret app"),
            ("Delete old versions", "kv delete -mount=secret -versions=1,2 app"),
        ],
    ),
    help_entry(
        "kv destroy",
        "Deletes the data of versions permanently. The server only remembers that they existed.",
        &[("Destroy two versions", "kv destroy -mount=secret -versions=3,4 app")],
    ),
    help_entry(
        "kv enable-versioning",
        "Upgrades a KV mount from version 1 to 2. The current data becomes each secret's first version. This is \
         irreversible, and policies then need data/ and metadata/ in their paths.",
        &[("Upgrade the mount at legacy/", "kv enable-versioning legacy")],
    ),
    help_entry(
        "kv get",
        "Reads a secret. A deleted version shows its metadata only. Without a secret the exit code is 2.",
        &[
            ("Read the newest version", "kv get -mount=secret app"),
            ("Read an older version", "kv get -mount=secret -version=1 app"),
            ("Print one field, for scripts", "kv get -mount=secret -field=password app"),
            ("With the mount in the path", "kv get secret/app"),
        ],
    ),
    help_entry(
        "kv list",
        "Lists the secrets at a path. Folders have a trailing slash.",
        &[
            ("List a mount", "kv list -mount=secret"),
            ("List a folder", "kv list -mount=secret team/"),
            ("With all subfolders", "kv list -mount=secret -tree"),
        ],
    ),
    help_entry(
        "kv metadata",
        "This command groups the subcommands for the metadata of a secret of version 2: its versions, its settings, its \
         custom metadata.",
        &[
            ("Read it", "kv metadata get -mount=secret app"),
            ("Keep ten versions", "kv metadata put -mount=secret -max-versions=10 app"),
            ("Delete the secret with all its versions", "kv metadata delete -mount=secret app"),
        ],
    ),
    help_entry(
        "kv metadata delete",
        "Deletes a secret with all its versions and metadata permanently.",
        &[("Delete a secret with all its versions", "kv metadata delete -mount=secret app")],
    ),
    help_entry(
        "kv metadata get",
        "Reads the settings of a secret, and the dates of each version.",
        &[("Read them", "kv metadata get -mount=secret app")],
    ),
    help_entry(
        "kv metadata patch",
        "Changes settings of a secret. Other settings stay as they are. The secret must exist.",
        &[
            ("Change one setting", "kv metadata patch -mount=secret -max-versions=5 app"),
            (
                "Remove a key of the custom metadata",
                "kv metadata patch -mount=secret -remove-custom-metadata=owner app",
            ),
        ],
    ),
    help_entry(
        "kv metadata put",
        "Creates or updates the metadata of a secret. Custom metadata is replaced as a whole.",
        &[
            ("Delete versions after a time", "kv metadata put -mount=secret -delete-version-after=720h app"),
            ("Record its owner", "kv metadata put -mount=secret -custom-metadata=owner=ann app"),
        ],
    ),
    help_entry(
        "kv move",
        "Moves a secret with all versions and metadata, within or between mounts. A source with a trailing slash is a \
         folder. The token needs permission to read, write and delete each secret. Nothing is replaced without \
         -overwrite. If the command is interrupted, run it again.",
        &[
            ("Rename a secret", "kv move secret/app secret/shop"),
            ("Move a folder", "kv move secret/team/ archive/team/"),
        ],
    ),
    help_entry(
        "kv patch",
        "Changes keys of the newest version and writes the result as a new version. Data is given as for `kv put`. If the \
         token may not patch, the command reads the secret and writes it with check-and-set instead.",
        &[
            ("Change one key", "kv patch -mount=secret app password=y"),
            ("Only if version 4 is the newest", "kv patch -mount=secret -cas=4 app password=y"),
            ("Remove a key", "kv patch -mount=secret -remove-data=password app"),
        ],
    ),
    help_entry(
        "kv put",
        "Writes a secret; in KV version 2 as a new version. Keys that are not given are not in the new version. A \
         value @FILE is read from a file, a value - from standard input; @FILE without a key is a whole JSON object.",
        &[
            ("Write two keys", "kv put -mount=secret app user=ann password=x"),
            ("Take a value from a file", "kv put -mount=secret app key=@key.pem"),
            ("Write a JSON object", "kv put -mount=secret app @app.json"),
            ("Only if version 4 is the newest; 0 means none", "kv put -mount=secret -cas=4 app password=y"),
        ],
    ),
    help_entry(
        "kv rollback",
        "Writes an older version again as the newest one. The version must not be deleted or destroyed.",
        &[("Back to version 2", "kv rollback -mount=secret -version=2 app")],
    ),
    help_entry(
        "kv scan",
        "Lists the names of all secrets below a path, including those in subfolders. Not every server supports this.",
        &[("All secrets of a mount", "kv scan -mount=secret")],
    ),
    help_entry(
        "kv search",
        "Searches the names and custom metadata of the secrets below a folder, ignoring case. It never searches \
         secret values. The exit code is 2 if nothing matches.",
        &[("Search a mount", "kv search -mount=secret billing"), ("Search a folder", "kv search billing secret/team/")],
    ),
    help_entry(
        "kv undelete",
        "Restores deleted versions. Destroyed versions cannot be restored.",
        &[("Undelete version 3", "kv undelete -mount=secret -versions=3 app")],
    ),
];

pub(super) const LEASE: &[CommandHelp] = &[
    help_entry(
        "lease",
        "This command groups the subcommands for leases. A lease says how long a secret or token is valid.",
        &[
            ("Show a lease", "lease lookup auth/userpass/login/ann/h5e1a"),
            ("Revoke all below a path", "lease revoke -prefix auth/userpass"),
        ],
    ),
    help_entry(
        "lease lookup",
        "Displays when a lease was created, when it expires and whether it can be renewed.",
        &[("Look one up", "lease lookup database/creds/readonly/2f6a614c")],
    ),
    help_entry(
        "lease renew",
        "Renews a lease, up to its max TTL. The secret does not change. For tokens, use `token renew`.",
        &[
            ("Renew by its original duration", "lease renew database/creds/readonly/2f6a614c"),
            ("Ask for another hour", "lease renew -increment=1h database/creds/readonly/2f6a614c"),
        ],
    ),
    help_entry(
        "lease revoke",
        "Revokes a lease and its secret, or with -prefix all leases below a path. The server retries in the \
         background until it succeeds; -sync waits for the result.",
        &[
            ("Revoke one", "lease revoke database/creds/readonly/2f6a614c"),
            ("Revoke all of a role", "lease revoke -prefix database/creds/readonly"),
            (
                "Remove leases of a database that no longer exists",
                "lease revoke -force -prefix database/creds/readonly",
            ),
        ],
    ),
];

pub(super) const OPERATOR: &[CommandHelp] = &[
    help_entry(
        "operator",
        "This command groups the subcommands for a cluster: initialize it, seal and unseal its nodes, manage its keys \
         and its members.",
        &[
            ("Initialize a cluster", "operator init"),
            ("Unseal a node", "operator unseal"),
            ("The nodes of the cluster", "operator members"),
        ],
    ),
    help_entry(
        "operator audit-override",
        "Makes the node with this configuration use one audit device instead of the cluster's. Use it when none of the \
         cluster's devices accepts entries, for example after a restore at another site: without it nobody could disable \
         them. Run it on the node itself. The server applies it when it starts or gets SIGHUP, and the first entry of the \
         device says who ran the command. Then disable the devices that fail, enable working ones, and end the override. \
         Without a device it shows what is in force.",
        &[
            (
                "Log to a file here",
                "operator audit-override -config=/etc/vault.d/vault.hcl file file_path=/var/log/vault/audit.log",
            ),
            ("Use the cluster's devices again", "operator audit-override -config=/etc/vault.d/vault.hcl -end"),
        ],
    ),
    help_entry(
        "operator incident",
        "Collects the journals of all members in one bundle, for `holdfast-sim reproduce`. A journal has a node's starts, \
         roles, faults and counts of answers, and no secrets. The token needs read and sudo on sys/journal. With data \
         directories, the command reads their journals instead: that needs no server, quorum or token, and changes \
         nothing. The exit code is 2 if the bundle lacks a journal.",
        &[
            ("Collect from the whole cluster", "operator incident -output=incident.jsonl.gz"),
            ("Collect from this machine", "operator incident -output=node.jsonl.gz /opt/vault/data"),
        ],
    ),
    help_entry(
        "operator bench",
        "Measures the disk of a directory: its syncs, and commits through Raft on one, three and five nodes, with one \
         writer and with many. It needs no server and may run beside one, whose writes then share the disk with it. \
         It needs 1 GiB of free space, and removes its files at the end, even after Ctrl-C.",
        &[
            ("Measure the disk of the data directory", "operator bench /opt/vault/data"),
            ("Measure for longer, and print JSON", "operator bench -duration=10s -format=json /opt/vault/data"),
        ],
    ),
    help_entry(
        "operator change-seal",
        "Makes the cluster's seal match the seal stanzas: it adds, replaces and deletes the ways to unseal. Edit and \
         reload all nodes first. Each node that answers tries the new seal; while a node is absent, you can only \
         add a seal. The command needs sudo on sys/change-seal.",
        &[
            ("Apply the stanzas", "operator change-seal"),
            ("Replace a lost key while a node is down", "operator change-seal -force"),
        ],
    ),
    help_entry(
        "operator diagnose",
        "Checks whether a server can start with its configuration on this machine, and says how to correct each problem. It \
         checks keys, limits, the data directory and its disk, audit devices, certificates, ports, and the nodes to join \
         by. Run it as the server's user and with its environment. The exit code is 1 if the server would not start, and 2 \
         if there are warnings.",
        &[
            ("Before a start", "operator diagnose -config=/etc/vault.d/vault.hcl"),
            ("While the server is running", "operator diagnose -config=/etc/vault.d/vault.hcl -skip=listen"),
        ],
    ),
    help_entry(
        "operator upgrade-check",
        "Lists the objects of a running server of the previous release that this release treats more strictly, each with the \
         step that keeps it working. It changes nothing. Run it with the new program, before the upgrade.",
        &[("Before an upgrade", "operator upgrade-check")],
    ),
    help_entry(
        "operator validate-config",
        "Checks that configuration files can be read and have valid settings. It does not look at the machine, so it also works in \
         CI. `operator diagnose` checks the machine too.",
        &[("Check a file", "operator validate-config -config=/etc/vault.d/vault.hcl")],
    ),
    help_entry(
        "operator generate-root",
        "Generates a root token from a threshold of unseal or recovery keys. One operator starts the attempt and \
         keeps the one-time password (OTP). Each key holder enters a key with the attempt's nonce. The last one gets \
         the encoded token, which only the OTP decodes. An idle attempt expires.",
        &[
            ("Start an attempt", "operator generate-root -init"),
            ("Start with a PGP key instead of a password", "operator generate-root -init -pgp-key=ann.asc"),
            ("Enter a key", "operator generate-root"),
            ("Decode the token", "operator generate-root -decode=QU9cPjkM -otp=2ajHoewkw9lavOQdAxsEGrFD7w"),
            ("Cancel the attempt", "operator generate-root -cancel"),
            ("On a node of a cluster without recovery keys", "operator generate-root -config=/etc/vault.d/vault.hcl"),
            ("Generate an operation token on a disaster recovery secondary", "operator generate-root -dr-token -init"),
        ],
    ),
    help_entry(
        "operator init",
        "Initializes a cluster, once for all nodes, and prints the unseal keys and the initial root token. They are \
         never shown again. Give each unseal key to a different person.",
        &[
            ("Five shares, three of which unseal", "operator init"),
            ("Other numbers", "operator init -key-shares=7 -key-threshold=4"),
            (
                "Encrypt the unseal keys with PGP",
                "operator init -key-shares=2 -key-threshold=2 -pgp-keys=ann.asc,bob.asc",
            ),
            ("Check whether it was done: exit code 0 or 2", "operator init -status"),
        ],
    ),
    help_entry(
        "operator key-status",
        "Prints the number of the current encryption key, when it was created, and how often it was used.",
        &[("Print it", "operator key-status")],
    ),
    help_entry(
        "operator members",
        "Lists the nodes that the active node knows, with their addresses and versions.",
        &[("List them", "operator members"), ("As JSON", "operator members -format=json")],
    ),
    help_entry(
        "operator raft",
        "This command groups the subcommands for the Raft cluster, which stores all data.",
        &[
            ("List the peers and the leader", "operator raft list-peers"),
            ("Join the node at -address to a cluster", "operator raft join https://vault-1:8200"),
        ],
    ),
    help_entry(
        "operator raft autopilot",
        "This command groups the subcommands for autopilot, which monitors the members of the cluster.",
        &[("Show whether the members are healthy", "operator raft autopilot state")],
    ),
    help_entry(
        "operator raft autopilot get-config",
        "Prints autopilot's health thresholds and its settings for dead server cleanup.",
        &[("Print it", "operator raft autopilot get-config")],
    ),
    help_entry(
        "operator raft autopilot set-config",
        "Changes settings of autopilot. Other settings stay as they are. The dashes before a setting may be left out.",
        &[(
            "Remove members that were silent for a day, but keep three voters",
            "operator raft autopilot set-config cleanup-dead-servers=true min-quorum=3",
        )],
    ),
    help_entry(
        "operator raft autopilot state",
        "Prints whether each member is healthy, as seen by the active node, and how many voters may fail before the quorum \
         is lost.",
        &[("Print it", "operator raft autopilot state")],
    ),
    help_entry(
        "operator raft demote",
        "Makes a voter a non-voter: it still holds all data and serves requests, but the quorum does not depend on \
         it. It stays a non-voter, even after restarts, until it is promoted.",
        &[("Make vault-4 a non-voter", "operator raft demote vault-4")],
    ),
    help_entry(
        "operator raft join",
        "Joins the node at -address to the cluster of the node given. The node must not be initialized; once joined, it \
         is unsealed with the cluster's shares.",
        &[
            ("Join", "operator raft join https://vault-1:8200"),
            (
                "With the CA of the leader's certificate",
                "operator raft join -leader-ca-cert=@ca.pem https://vault-1:8200",
            ),
            ("Keep trying until it succeeds", "operator raft join -retry https://vault-1:8200"),
        ],
    ),
    help_entry(
        "operator raft list-peers",
        "Lists the peers of the Raft cluster: address, state, and whether they vote.",
        &[("List them", "operator raft list-peers")],
    ),
    help_entry(
        "operator raft promote",
        "Makes a non-voter a voter as soon as it has caught up.",
        &[("Make vault-4 a voter", "operator raft promote vault-4")],
    ),
    help_entry(
        "operator raft recover",
        "Recovers a cluster that has permanently lost its quorum. Stop the node with the longest log, and run this \
         there as the server's user. Reachable members stay in the cluster. If they form a quorum, or one has a \
         longer log, nothing changes. Writes that only the lost nodes had are lost.",
        &[("Recover from this node", "operator raft recover -config=/etc/vault.d/vault.hcl")],
    ),
    help_entry(
        "operator raft remove-peer",
        "Removes a peer from the Raft cluster permanently. The node cannot come back with its data. The argument is its node id.",
        &[("Remove vault-3", "operator raft remove-peer vault-3")],
    ),
    help_entry(
        "operator raft snapshot",
        "This command groups the subcommands for snapshots, which hold all data of a cluster. They are encrypted: to \
         restore a snapshot you need its unseal keys.",
        &[
            ("Save one", "operator raft snapshot save backup.snap"),
            ("Restore it", "operator raft snapshot restore backup.snap"),
        ],
    ),
    help_entry(
        "operator raft snapshot auto",
        "This command groups the subcommands for automated snapshots. The active node saves them to a directory or an \
         object store on a schedule, and deletes old ones.",
        &[
            (
                "Take one every hour",
                "operator raft snapshot auto write hourly interval=1h retain=24 storage_type=local path_prefix=/backup \
                 local_max_space=0",
            ),
            ("Show the last snapshot of each schedule", "operator raft snapshot auto status"),
        ],
    ),
    help_entry(
        "operator raft snapshot auto delete",
        "Deletes a schedule. Its snapshots stay where they are.",
        &[("Delete a schedule", "operator raft snapshot auto delete hourly")],
    ),
    help_entry(
        "operator raft snapshot auto read",
        "Shows the settings of a schedule, without the credentials of its store.",
        &[("Show it", "operator raft snapshot auto read hourly")],
    ),
    help_entry(
        "operator raft snapshot auto status",
        "Shows when the last snapshot of each schedule was taken, why it failed if it did, and when the next one is due. With a \
         name it also shows where the last good one is.",
        &[
            ("See all schedules", "operator raft snapshot auto status"),
            ("Find the last good snapshot", "operator raft snapshot auto status hourly"),
        ],
    ),
    help_entry(
        "operator raft snapshot auto write",
        "Creates or changes a schedule. Other settings stay as they are. A new schedule needs interval, storage_type and, \
         depending on the type, a directory or a bucket.",
        &[
            (
                "Send one to S3 every six hours and keep them for 30 days",
                "operator raft snapshot auto write offsite interval=6h retain_days=30 storage_type=aws-s3 \
                 aws_s3_bucket=backups aws_s3_region=eu-west-1",
            ),
            ("Take them more often", "operator raft snapshot auto write offsite interval=4h"),
        ],
    ),
    help_entry(
        "operator raft snapshot inspect",
        "Checks a snapshot file and prints its content. It also reads files of Vault and OpenBao, and needs no server.",
        &[("Check that a backup is complete", "operator raft snapshot inspect backup.snap")],
    ),
    help_entry(
        "operator raft snapshot load",
        "Loads a snapshot of this cluster beside the live data, and prints its id when it is ready. Then \"read\", \"list\" \
         and \"recover\" take -snapshot-id. The active node holds one snapshot, for 72 hours at most. The token needs sudo.",
        &[
            ("Load a file", "operator raft snapshot load backup.snap"),
            ("Load the data as of a time", "operator raft snapshot load -schedule=hourly -time=2026-03-01T10:15:00Z"),
        ],
    ),
    help_entry(
        "operator raft snapshot unload",
        "Removes the loaded snapshot from the active node, or cancels its load. The token needs sudo.",
        &[("Unload", "operator raft snapshot unload ID")],
    ),
    help_entry(
        "operator raft snapshot restore",
        "Replaces all data by that of a snapshot, including revoked tokens, leases, keys, schedules and audit devices. It \
         first saves the present data in an undo file. That file stays for seven days, or until you delete it if it has \
         the only copy of a key. If the server cannot save it, the restore needs -without-undo-file. With -at or -undo \
         (preview), the token needs sudo.",
        &[
            ("See what would change", "operator raft snapshot restore -dry-run backup.snap"),
            ("Restore", "operator raft snapshot restore backup.snap"),
            ("Restore the data of a time", "operator raft snapshot restore -at=2026-03-01T10:15:00Z"),
            ("Undo the last restore", "operator raft snapshot restore -undo"),
        ],
    ),
    help_entry(
        "operator raft snapshot save",
        "Saves all data of the cluster, as of one moment, into a file. Any unsealed node can do this.",
        &[
            ("Save", "operator raft snapshot save backup.snap"),
            ("Save the loaded snapshot, for a restore", "operator raft snapshot save -snapshot-id=ID past.snap"),
        ],
    ),
    help_entry(
        "operator rekey",
        "Creates new unseal keys from a quorum of the old ones. It needs no token, if the listener allows that. \"operator \
         rotate-keys\" does the same with a token, so that clients without one cannot interfere. One person begins; each \
         holder of an old key enters it with the nonce; the last one gets the new keys, which are not shown again. Begin \
         it with -verify: then the old keys stay valid until the new ones have been entered once.",
        &[
            ("Start an attempt", "operator rekey -init -key-shares=5 -key-threshold=3 -verify"),
            (
                "Encrypt the new keys with PGP",
                "operator rekey -init -key-shares=2 -key-threshold=2 -pgp-keys=ann.asc,bob.asc -backup",
            ),
            ("Enter an old key", "operator rekey"),
            ("Enter a new key", "operator rekey -verify"),
            ("Cancel the attempt", "operator rekey -cancel"),
        ],
    ),
    help_entry(
        "operator rotate",
        "Creates a new encryption key for new data. Older keys stay, so that older data can be read. The cluster keeps \
         serving.",
        &[("Rotate", "operator rotate")],
    ),
    help_entry(
        "operator rotate-keys",
        "Creates new unseal keys from a quorum of the old ones. It needs a token with permission for sys/rotate/root. \
         One person begins; each holder of an old key enters it with the nonce; the last one gets the new keys, which \
         are not shown again. Begin it with -verify: then the old keys stay valid until the new ones have been \
         entered once.",
        &[
            ("Start an attempt", "operator rotate-keys -init -key-shares=5 -key-threshold=3 -verify"),
            (
                "Encrypt the new keys with PGP",
                "operator rotate-keys -init -key-shares=2 -key-threshold=2 -pgp-keys=ann.asc,bob.asc -backup",
            ),
            ("Enter an old key", "operator rotate-keys"),
            ("Enter a new key", "operator rotate-keys -verify"),
            ("Cancel the attempt", "operator rotate-keys -cancel"),
        ],
    ),
    help_entry(
        "operator seal",
        "Seals the cluster: every node deletes its keys from memory and serves nothing until it is unsealed again. \
         Vault seals only the active node. On a terminal, the command asks first.",
        &[("Seal all nodes", "operator seal"), ("Seal one node only", "operator seal -node")],
    ),
    help_entry(
        "operator step-down",
        "Transfers leadership to another node. The active node becomes a standby.",
        &[("Step down", "operator step-down")],
    ),
    help_entry(
        "operator unseal",
        "Enters one unseal key at the node at -address. When enough keys have been entered, the node is unsealed. Let the \
         command ask for the key: other users and the shell's history can see an argument.",
        &[("Enter a key", "operator unseal"), ("Start over", "operator unseal -reset")],
    ),
];

pub(super) const POLICY: &[CommandHelp] = &[
    help_entry(
        "policy",
        "This command groups the subcommands for ACL policies.",
        &[
            ("Write one from a file", "policy write app app.hcl"),
            ("Read it", "policy read app"),
            ("List all", "policy list"),
        ],
    ),
    help_entry(
        "policy delete",
        "Deletes a policy. Tokens that have it lose its permissions at once.",
        &[("Delete one", "policy delete app")],
    ),
    help_entry(
        "policy explain",
        "Says whether the policies allow a request, which rule decides, how the caller got that policy, and which \
         rules come close. Arguments key=value are the parameters of the request, which is not carried out. Without \
         flags it asks about the current token.\n\
         The exit code is 0 if the request is allowed, 3 if it is denied, and 4 if that depends on policies that you \
         may not read.",
        &[
            ("For the current token", "policy explain secret/data/app"),
            ("A write by another token", "policy explain -accessor=9793c9b3 -operation=write secret/data/app"),
            ("For an entity with a token's policy", "policy explain -entity=ann -policy=default secret/data/app"),
            ("A request of an audit log", "policy explain -request=6f1c0e52 audit.log"),
        ],
    ),
    help_entry("policy fmt", "Formats a policy file in place.", &[("Format a file", "policy fmt app.hcl")]),
    help_entry("policy list", "Lists the names of all policies.", &[("List them", "policy list")]),
    help_entry("policy read", "Prints a policy.", &[("Read one", "policy read app")]),
    help_entry(
        "policy rehearse",
        "Evaluates the requests of audit logs again, with the current text of a policy and with the text in a file. \
         It reports the requests whose decision would change, and the rules that no request has used. It changes \
         nothing. Rotated files of a log are read too.\n\
         The exit code is 3 if the new text would deny a request that the current one allows, otherwise 4 if the \
         effect on a request is unknown, otherwise 0.",
        &[("With the last week", "policy rehearse -since=168h app app.hcl /var/log/vault/audit.log")],
    ),
    help_entry(
        "policy who",
        "Lists the policies, roles, groups and entities that may use a path, as far as you may read them. An operation is \
         conditional if it depends on parameters, on wrapping or on the values of a template.",
        &[
            ("With any operation", "policy who secret/data/app"),
            ("Only writers", "policy who -operation=write secret/data/app"),
        ],
    ),
    help_entry(
        "policy write",
        "Writes a policy in HCL or JSON from a file, or from standard input for -. An existing policy is replaced, at once \
         for every token that has it. Names are stored in lower case.",
        &[("From a file", "policy write app app.hcl"), ("From standard input", "policy write app -")],
    ),
];

pub(super) const SECRETS: &[CommandHelp] = &[
    help_entry(
        "secrets",
        "This command groups the subcommands for secrets engines: mount, list, move and configure them.",
        &[
            ("List the secrets engines", "secrets list"),
            ("Mount a versioned key-value store", "secrets enable -path=secret -version=2 kv"),
        ],
    ),
    help_entry(
        "secrets disable",
        "Disables the secrets engine at a path and deletes all its data permanently. The argument is the path, \
         not the type.",
        &[("Disable the engine at legacy/", "secrets disable legacy/")],
    ),
    help_entry(
        "secrets enable",
        "Enables a secrets engine. The path defaults to the type; use -path to enable a type more than once. The \
         type aws is a preview.",
        &[
            ("A versioned key-value store", "secrets enable -path=secret -version=2 kv"),
            ("With a description", "secrets enable -path=team -description=\"the team's\" kv-v2"),
        ],
    ),
    help_entry(
        "secrets list",
        "Lists the mounted secrets engines. A TTL \"system\" is the server's default.",
        &[("List them", "secrets list"), ("With their settings", "secrets list -detailed")],
    ),
    help_entry(
        "secrets move",
        "Moves a secrets engine to another path and waits until that is done. Its data moves too; its leases are \
         revoked. A move to another namespace is a preview.",
        &[("Move secret/ to old/", "secrets move secret/ old/")],
    ),
    help_entry(
        "secrets tune",
        "Updates the given settings of a secrets engine. A negative TTL selects the server's default. The argument is \
         the path, not the type.",
        &[
            ("Change the TTL of leases", "secrets tune -default-lease-ttl=72h database/"),
            ("Change the description", "secrets tune -description=\"the team's\" team"),
        ],
    ),
];
