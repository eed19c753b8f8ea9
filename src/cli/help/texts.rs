//! Descriptions and examples of the commands. A test parses each example.

use super::texts_governance::GOVERNANCE;
use super::texts_migrate::MIGRATE;
use super::texts_namespace::NAMESPACE;
use super::texts_plugin::PLUGIN;
use super::texts_stores::{KV, LEASE, OPERATOR, POLICY, SECRETS};

#[derive(Debug)]
pub struct CommandHelp {
    /// The words of the command; empty for the program itself.
    pub path: &'static str,
    /// Paragraphs, separated by newlines.
    pub about: &'static str,
    /// Description and command line, without the program's name.
    pub examples: &'static [(&'static str, &'static str)],
}

pub(super) const fn help_entry(
    path: &'static str,
    about: &'static str,
    examples: &'static [(&'static str, &'static str)],
) -> CommandHelp {
    CommandHelp { path, about, examples }
}

pub static TEXTS: &[&[CommandHelp]] = &[
    DATA, AUDIT, AUTH, GOVERNANCE, KV, LEASE, MIGRATE, NAMESPACE, OPERATOR, PKI, PLUGIN, POLICY, SECRETS, TOKEN,
    PROGRAM,
];

const DATA: &[CommandHelp] = &[
    help_entry(
        "read",
        "Reads a secret, a configuration or new dynamic credentials from an API path. Arguments key=value become \
         request parameters.\n\
         The exit code is 2 if the path has no value.",
        &[
            ("Read a secret of the token's own cubbyhole", "read cubbyhole/note"),
            ("Print one field, for scripts", "read -field=password cubbyhole/note"),
            ("Read an old version through the plain API", "read secret/data/app version=2"),
        ],
    ),
    help_entry(
        "recover",
        "Brings a secret, a policy or a mount back from a backup, and changes nothing else. The token needs the capability \
         recover, and sudo to load the backup. A secret of KV version 2 gets a new version.",
        &[
            ("Recover a secret", "recover -at=2026-03-01T10:15:00Z secret/app"),
            ("Recover it under another name", "recover -at=backup.snap -from=secret/app secret/app-old"),
            ("See what differs in a folder", "recover -at=2026-03-01T10:15:00Z -recursive -dry-run secret/team"),
            ("Recover a deleted mount", "recover -at=2026-03-01T10:15:00Z sys/mounts/payments"),
            ("Replace a policy, from the loaded snapshot", "recover -snapshot-id=ID -overwrite sys/policies/acl/app"),
        ],
    ),
    help_entry(
        "write",
        "Writes key=value pairs to an API path. A value @FILE is read from a file, a value - from standard input, and \
         \\@ begins a value that really starts with @. An argument without a key, @FILE or -, is a whole JSON object. \
         A key given several times becomes a list.",
        &[
            ("Write two keys", "write cubbyhole/note user=ann password=secret"),
            ("Take a value from a file", "write cubbyhole/key pem=@key.pem"),
            ("Write a JSON object from standard input", "write cubbyhole/note -"),
            ("Write to a path that takes no data", "write -force sys/rotate"),
        ],
    ),
    help_entry(
        "patch",
        "Updates only the given keys at a path, with a JSON merge patch. Data is given as for `write`. Not every path \
         supports this; for KV secrets, use `kv patch`.",
        &[
            ("Change one setting", "patch secret/metadata/app max_versions=5"),
            ("Apply a patch from a file", "patch secret/data/app @change.json"),
        ],
    ),
    help_entry(
        "delete",
        "Deletes the data at an API path. KV version 2 only marks the latest version as deleted. A missing path is \
         not an error.",
        &[
            ("Delete a secret", "delete cubbyhole/note"),
            ("Delete a user of an auth method", "delete auth/userpass/users/ann"),
        ],
    ),
    help_entry(
        "list",
        "Lists the keys at an API path. Folders have a trailing slash. The exit code is 2 if there are no keys.",
        &[
            ("List the secrets of the cubbyhole", "list cubbyhole"),
            ("List in pages, if supported", "list -after=app -limit=100 secret/metadata"),
        ],
    ),
    help_entry(
        "scan",
        "Lists the keys below an API path recursively. Not every secrets engine supports this.",
        &[("List all secrets of a KV mount", "scan secret/metadata"), ("As JSON", "scan -format=json secret/metadata")],
    ),
    help_entry(
        "unwrap",
        "Returns the secret behind a wrapping token. This works once: if it fails, somebody else may have read the secret. \
         Without an argument the command uses the current token as the wrapping token.",
        &[
            ("Unwrap and print", "unwrap hvs.CAESIAbc"),
            ("Print one field of what is inside", "unwrap -field=token hvs.CAESIAbc"),
        ],
    ),
    help_entry(
        "path-help",
        "Prints the server's help for a path: what it does and which parameters it takes. For a mount it lists the paths \
         inside. With -format=json it is an OpenAPI document.",
        &[
            ("List the paths of a mount", "path-help secret"),
            ("Show the parameters of a path", "path-help auth/token/create"),
            ("As OpenAPI", "path-help -format=json sys/mounts"),
        ],
    ),
];

const AUDIT: &[CommandHelp] = &[
    help_entry(
        "audit",
        "This command groups the subcommands for audit devices, which log each request and response. The server \
         refuses requests that no enabled device can log, so enable at least two.",
        &[("List them", "audit list"), ("Log to a file", "audit enable file file_path=/var/log/vault/audit.log")],
    ),
    help_entry(
        "audit disable",
        "Disables the audit device at a path. Its log stays. The argument is the path, not the type.",
        &[("Disable the device at file/", "audit disable file/")],
    ),
    help_entry(
        "audit enable",
        "Enables an audit device of type file, syslog or socket, once it has accepted an entry. Options of the device follow \
         its type as key=value.",
        &[
            ("Log to a file", "audit enable file file_path=/var/log/vault/audit.log"),
            ("Log to the system's log as well", "audit enable -path=backup syslog tag=vault facility=AUTH"),
        ],
    ),
    help_entry(
        "audit list",
        "Lists the audit devices. If a device does not accept entries, the list says why.",
        &[("List them", "audit list"), ("With their options", "audit list -detailed")],
    ),
    help_entry(
        "audit query",
        "Prints the audit log entries that match all filters, one per line, including those in rotated and compressed \
         files.",
        &[
            ("Who has read a secret", "audit query -path=secret/data/app audit.log"),
            ("Requests refused in the last hour", "audit query -errors -since=1h audit.log"),
            ("Requests by path", "audit query -count audit.log"),
            ("Requests with root tokens", "audit query -policy=root audit.log"),
            ("The accessor that a hash stands for", "audit query -resolve=hmac-sha256:0f1e..."),
        ],
    ),
    help_entry(
        "audit verify",
        "Checks the logs of a device with the option chain=true: that no line was changed and none is missing. It reports \
         the first wrong line. Rotated files of a log are read too. The signing key is chain_key in \"audit list \
         -format=json\": keep it elsewhere.",
        &[
            ("Check that a log is complete", "audit verify /var/log/vault/audit.log"),
            ("Check also that this cluster wrote it", "audit verify -key=mJv3... /var/log/vault/audit.log"),
        ],
    ),
];

const AUTH: &[CommandHelp] = &[
    help_entry(
        "auth",
        "This command groups the subcommands for auth methods. To log in, use `login`.",
        &[
            ("List the auth methods", "auth list"),
            ("Enable logins by name and password", "auth enable userpass"),
            ("How to log in by a method", "auth help userpass"),
        ],
    ),
    help_entry(
        "auth disable",
        "Disables an auth method, revokes its tokens and permanently deletes its configuration. The argument is the \
         path, not the type.",
        &[("Disable the method at auth/userpass/", "auth disable userpass/")],
    ),
    help_entry(
        "auth enable",
        "Enables an auth method below auth/. The path defaults to the type; use -path to enable a type more than \
         once. The types aws, azure, gcp and github are previews.",
        &[
            ("Enable logins by name and password", "auth enable userpass"),
            ("Again, at another path", "auth enable -path=staff -description=\"people\" userpass"),
            ("With a token TTL of one hour", "auth enable -default-lease-ttl=1h -max-lease-ttl=4h approle"),
        ],
    ),
    help_entry(
        "auth help",
        "Explains how to log in with an auth method, and with which parameters. The argument is a type of method, or the \
         path of an enabled method.",
        &[("By type", "auth help userpass"), ("By path", "auth help staff/")],
    ),
    help_entry(
        "auth list",
        "Lists the enabled auth methods. A TTL \"system\" is the server's default.",
        &[("List them", "auth list"), ("With their settings", "auth list -detailed")],
    ),
    help_entry(
        "auth move",
        "Moves an auth method with its configuration to another path, and waits for completion. Its tokens are \
         revoked. The prefix auth/ is optional. A move to another namespace is a preview.",
        &[("Move auth/userpass/ to auth/staff/", "auth move userpass staff")],
    ),
    help_entry(
        "auth tune",
        "Updates the given settings of an auth method. A negative TTL selects the server's default. The argument is \
         the path, not the type.",
        &[
            ("Change the TTL of new tokens", "auth tune -default-lease-ttl=72h userpass/"),
            ("Lock users out after three failures", "auth tune -user-lockout-threshold=3 userpass"),
        ],
    ),
    help_entry(
        "login",
        "Logs in and stores the token for the next commands, in a file of the home directory that only its owner can read. \
         Without arguments the command asks for a token; a single argument is the token, and - reads it from standard \
         input. Other methods take key=value pairs; see `auth help`.",
        &[
            ("Type the token", "login"),
            ("With name and password", "login -method=userpass username=ann"),
            ("With a method at another path", "login -method=userpass -path=staff username=ann"),
            (
                "Print the token and keep nothing, for scripts",
                "login -token-only -method=userpass username=ann password=x",
            ),
        ],
    ),
];

const TOKEN: &[CommandHelp] = &[
    help_entry(
        "token",
        "This command groups the subcommands for tokens: create, look up, renew and revoke them.",
        &[
            ("Create one", "token create -policy=app -ttl=1h"),
            ("Show the current token", "token lookup"),
            ("Revoke one", "token revoke s.abc"),
        ],
    ),
    help_entry(
        "token capabilities",
        "Prints which operations a token may perform on a path. Without a token it uses the current one.",
        &[
            ("Of the current token", "token capabilities secret/data/app"),
            ("Of another", "token capabilities s.abc cubbyhole/a"),
        ],
    ),
    help_entry(
        "token create",
        "Creates a token. It is a child of the current token and is revoked with it, unless it is an orphan. It has the \
         same policies unless others are given.",
        &[
            ("With one policy, for an hour", "token create -policy=app -ttl=1h"),
            ("A periodic token", "token create -policy=app -period=24h"),
            ("For five uses", "token create -policy=app -use-limit=5"),
            ("By a role", "token create -role=ci"),
        ],
    ),
    help_entry(
        "token list",
        "Lists service tokens with their accessor, name, policies, login, entity and expiry. It never shows their \
         ids. The token needs list and sudo on auth/token/accessors, and update on auth/token/lookup-accessor.",
        &[
            ("All root tokens", "token list -policy=root"),
            ("Logins that expire today", "token list -login=auth/userpass -expires-before=24h"),
        ],
    ),
    help_entry(
        "token lookup",
        "Displays a token's policies, its TTL and how it was created. An accessor identifies a token but cannot be \
         used to log in.",
        &[
            ("The current token", "token lookup"),
            ("Another", "token lookup s.abc"),
            ("By accessor", "token lookup -accessor 9793c9b3"),
        ],
    ),
    help_entry(
        "token renew",
        "Renews a token, up to its max TTL.",
        &[
            ("The current token", "token renew"),
            ("Another token, by an hour", "token renew -increment=1h s.abc"),
            ("By accessor", "token renew -accessor 9793c9b3"),
        ],
    ),
    help_entry(
        "token revoke",
        "Revokes a token and all its children; with -mode=orphan the children stay.",
        &[
            ("One token and its children", "token revoke s.abc"),
            ("The current token", "token revoke -self"),
            ("By accessor", "token revoke -accessor 9793c9b3"),
            ("All tokens of an auth method", "token revoke -mode=path auth/userpass"),
        ],
    ),
];

const PKI: &[CommandHelp] = &[
    help_entry(
        "pki",
        "This command groups the subcommands for PKI engines. An issuer has a path such as pki/issuer/default.",
        &[("Check a mount", "pki health-check pki")],
    ),
    help_entry(
        "pki health-check",
        "Checks issuers, CRLs, roles and settings of a PKI mount against good practice, with the permissions of the \
         current token.\n\
         The exit code is that of the worst finding: 0 for none, 2 for information, 3 for a warning, 4 if it is \
         critical, 5 if the server is too old for a check, 6 if the token may not read something. It is 1 if nothing \
         could be checked.",
        &[
            ("Check a mount", "pki health-check pki"),
            ("Print all parameters, to change some in a file", "pki health-check -list -format=json"),
            (
                "With that file, and an exit code for problems only",
                "pki health-check -health-config=pki.json -return-indicator=warning pki",
            ),
        ],
    ),
    help_entry(
        "pki issue",
        "Creates an intermediate CA in a mount: the mount creates a key and a CSR, the parent signs it, and the mount \
         imports the certificate and those above it. Arguments key=value are the fields of the certificate, as for \
         intermediate/generate and sign-intermediate.",
        &[(
            "A CA for a team",
            "pki issue -issuer_name=team pki-root/issuer/default pki-team common_name=\"Team CA\" ttl=8760h",
        )],
    ),
    help_entry(
        "pki list-intermediates",
        "Lists issuers, and whether the parent has issued them. Without further arguments it looks in all PKI mounts. The flags \
         choose what is compared.",
        &[
            ("In all mounts", "pki list-intermediates pki-root/issuer/default"),
            (
                "In one mount, also below other CAs",
                "pki list-intermediates -direct_sign=false -subject_match=false -key_id_match=false pki-root/issuer/default pki-team",
            ),
        ],
    ),
    help_entry(
        "pki reissue",
        "Like `pki issue`, with the fields of an existing issuer, the template. Arguments key=value replace some of \
         them.",
        &[(
            "A successor with a new key",
            "pki reissue -issuer_name=team-2027 pki-root/issuer/default pki-team/issuer/team pki-team",
        )],
    ),
    help_entry(
        "pki verify-sign",
        "Checks whether the first issuer signed the second, and whether the second's issuer name, authority key ID \
         and chain match it.",
        &[("Compare two issuers", "pki verify-sign pki-root/issuer/default pki-team/issuer/team")],
    ),
];

const PROGRAM: &[CommandHelp] = &[
    help_entry(
        "agent",
        "Runs beside an application and logs in for it: it writes the token to a file, adds it to the application's \
         requests, and writes secrets into files and environment variables. It takes the configuration files of `vault \
         agent` and `bao agent`. Flags and environment variables for the connection to the server override the \
         files.\nSIGHUP makes it read its log level and the certificates of its listeners again.",
        &[
            ("With a configuration", "agent -config=/etc/vault.d/agent.hcl"),
            ("Write the files once, before an application starts", "agent -config=agent.hcl -exit-after-auth"),
        ],
    ),
    help_entry(
        "agent generate-config",
        "Writes a configuration file for the agent, by default agent.hcl. With it the agent runs a program with an \
         environment variable for each field of the given secrets. The agent logs in with the token of the current \
         user, which is only good for a trial.",
        &[
            ("One secret", "agent generate-config -type=env-template -exec=\"./my-app --serve\" -path=secret/app"),
            (
                "All secrets of a folder, in another file",
                "agent generate-config -type=env-template -path=secret/my-app/* my-app.hcl",
            ),
        ],
    ),
    help_entry(
        "proxy",
        "Runs an agent that only logs in and forwards the requests of its clients. It takes the configuration files of \
         `vault proxy`.",
        &[("With a configuration", "proxy -config=/etc/vault.d/proxy.hcl")],
    ),
    help_entry(
        "debug",
        "Collects diagnostic data of a server for some time and writes it into one archive: its configuration without \
         secrets, the machine, metrics, the state of the cluster, the log, the journals, and a CPU profile. The \
         archive's index.json lists what the token may not read.",
        &[
            ("Two minutes of everything", "debug"),
            ("The state of the cluster once", "debug -duration=1s -target=server-status -output=cluster.tar.gz"),
        ],
    ),
    help_entry("", "A highly available secrets server that speaks the Vault HTTP API, and its client.", &[]),
    help_entry(
        "completion",
        "Prints a script that completes commands and flags in a shell, or installs it for this user. Without an argument it \
         is for the shell in the variable SHELL.",
        &[
            ("Install it", "completion -install"),
            ("Print it for bash", "completion bash"),
            ("Remove it", "completion -uninstall"),
        ],
    ),
    help_entry("print", "This command prints settings of this client.", &[("The current token", "print token")]),
    help_entry(
        "print token",
        "Prints the token that commands use: the one in the environment, otherwise the one that `login` has stored.",
        &[("Print it", "print token")],
    ),
    help_entry(
        "run",
        "Runs a program with the keys of secrets as its environment variables (preview). It writes no file, passes signals and \
         the exit code on, and starts nothing if a secret is missing. Leases are renewed, and revoked at the end.",
        &[
            ("Shared values, then those of a stage", "run -path=secret/shop/common -path=secret/shop/dev -- ./server"),
            ("Restart after each change", "run -watch -path=secret/shop/dev -- ./server"),
            (
                "DB_USERNAME and DB_PASSWORD, by a pod's login",
                "run -method=kubernetes -auth=role=shop -auth=jwt=@token -path=DB_=database/creds/shop -- ./migrate",
            ),
        ],
    ),
    help_entry(
        "kv diff",
        "Prints the keys that were added, removed or changed from A to B, without their values (preview). Two paths that end \
         with a slash are folders. With one path, it compares two of its versions.",
        &[
            ("Two stages", "kv diff secret/shop/dev secret/shop/prod"),
            ("Two folders", "kv diff secret/dev/ secret/prod/"),
            ("The last change, with its values", "kv diff -show-values secret/shop/prod"),
        ],
    ),
    help_entry(
        "kv promote",
        "Writes keys of the source into a new version of the destination, which keeps its other keys and its history \
         (preview). If somebody changes the destination meanwhile, nothing is written.",
        &[
            ("See what would change", "kv promote -dry-run secret/shop/dev secret/shop/prod"),
            ("Promote two keys", "kv promote -keys=API_URL,TIMEOUT secret/shop/dev secret/shop/prod"),
        ],
    ),
    help_entry(
        "events",
        "Follows changes of KV secrets (preview).",
        &[("Print all changes", "events subscribe 'kv*'")],
    ),
    help_entry(
        "events subscribe",
        "Prints a line of JSON for each change of a KV secret that your policies let you subscribe to (preview). The argument is \
         the type of the events; * stands for any text. If the server ends the subscription, the exit code is 1: you may have \
         missed changes from then on.",
        &[
            ("New versions", "events subscribe kv-v2/data-write"),
            ("All changes of one secret", "events subscribe -filter='data_path == secret/data/app' 'kv*'"),
        ],
    ),
    help_entry(
        "monitor",
        "Prints new log lines of the server until the server is sealed or you stop the command. The level applies to this \
         command only; the server's own log does not change.",
        &[("Follow the log", "monitor"), ("With details for developers", "monitor -log-level=debug -log-format=json")],
    ),
    help_entry(
        "ssh",
        "Logs in to a machine with OpenSSH, using a certificate or a password from an SSH engine. Arguments after the host, \
         and options after --, go to OpenSSH.",
        &[
            ("With a certificate for your key", "ssh -mode=ca -role=admin admin@10.1.2.3"),
            ("With a one-time password", "ssh -mode=otp -role=otp ops@10.1.2.3"),
            (
                "Only hosts whose keys are signed",
                "ssh -mode=ca -role=admin -host-key-mount-point=ssh-hosts admin@a.example",
            ),
        ],
    ),
    help_entry(
        "server",
        "Starts a server. It is configured by files; SIGHUP makes it read them again.",
        &[
            ("With a configuration", "server -config=/etc/vault.d/vault.hcl"),
            ("To try it out: all data is lost at the end", "server -dev -dev-root-token-id=root"),
        ],
    ),
    help_entry(
        "status",
        "Prints whether the server is initialized and unsealed, and its role in the cluster.\n\
         The exit code is 0 if it is unsealed, 2 if it is sealed, 1 if it does not answer.",
        &[("Print it", "status"), ("As JSON", "status -format=json")],
    ),
    help_entry(
        "transit",
        "This command groups the subcommands for transit engines.",
        &[("Import a key", "transit import transit/keys/app @key.pem type=ed25519")],
    ),
    help_entry(
        "transit import",
        "Imports an existing key into a transit engine. The key is given as base64, or as @FILE, which may be PEM. \
         The command encrypts it with the engine's wrapping key. Arguments key=value become settings of the key.",
        &[
            ("A key of an application", "transit import transit/keys/app @key.pem type=ed25519"),
            ("An AES key that can be exported again", "transit import transit/keys/old @aes.base64 exportable=true"),
        ],
    ),
    help_entry(
        "transit import-version",
        "Imports the next version of an imported key.",
        &[("A new key of the same type", "transit import-version transit/keys/app @next.pem")],
    ),
    help_entry("version", "Prints the version of this program.", &[("Print it", "version")]),
    help_entry(
        "version-history",
        "Prints the versions that the server has run, and since when.",
        &[("Print them", "version-history")],
    ),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::{command_tree, parse_command_line};

    fn walk(command: &clap::Command, path: &mut Vec<String>, seen: &mut impl FnMut(&clap::Command, String)) {
        seen(command, path.join(" "));
        for sub in command.get_subcommands() {
            path.push(sub.get_name().to_string());
            walk(sub, path, seen);
            path.pop();
        }
    }

    #[test]
    fn every_command_is_described() {
        let mut root = command_tree();
        root.build();
        let mut paths = Vec::new();
        walk(&root, &mut Vec::new(), &mut |command, path| {
            for arg in command.get_arguments().filter(|arg| !arg.is_positional()) {
                assert!(arg.get_help().is_some_and(|help| !help.to_string().is_empty()), "{path} {}", arg.get_id());
            }
            assert!(path.is_empty() || command.get_about().is_some(), "{path} has no line of its own");
            paths.push(path);
        });
        let mut known: Vec<&str> = TEXTS.iter().flat_map(|texts| texts.iter()).map(|text| text.path).collect();
        paths.sort();
        known.sort_unstable();
        assert_eq!(paths, known);
    }

    /// Splits a line like a shell.
    fn split_like_shell(line: &str) -> Vec<String> {
        let mut words = vec![String::new()];
        let mut quoted = false;
        for letter in line.chars() {
            match letter {
                '"' => quoted = !quoted,
                ' ' if !quoted => words.push(String::new()),
                letter => words.last_mut().unwrap().push(letter),
            }
        }
        words
    }

    #[test]
    fn every_example_is_a_command_of_its_kind() {
        for text in TEXTS.iter().flat_map(|texts| texts.iter()) {
            assert!(text.path.is_empty() || !text.examples.is_empty(), "{}", text.path);
            for (what, line) in text.examples {
                assert!(line.starts_with(text.path), "{line}");
                assert!(what.starts_with(char::is_uppercase) && !what.ends_with('.'), "{what}");
                let parsed = parse_command_line(split_like_shell(line));
                assert!(parsed.is_ok(), "{line}: {parsed:?}");
            }
        }
    }
}
