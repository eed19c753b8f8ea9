use super::{config, creds, role};
use holdfast_backend::endpoint::{Endpoint, Serve, serve};
use holdfast_backend::fields;
use holdfast_backend::logical::endpoint::{OperationHandler, delete, list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind, field_named};
use holdfast_backend::no_effect;
use holdfast_backend::policy::aliases::{PathAlias, alias};

const NAME: Field = Field::new("name", FieldKind::Text, "Name of the connection or role.");
const PAGE: &[Field] = &[fields::AFTER, fields::LIMIT];
const fn operations_for_list(about: &'static str, serve: Serve) -> [OperationHandler<Serve>; 1] {
    [list(about, serve).with_response_fields(&[fields::KEYS])]
}
const fn crud_operations(
    about: [&'static str; 3],
    show: Serve,
    write: Serve,
    remove: Serve,
) -> [OperationHandler<Serve>; 3] {
    [
        read(about[0], show).with_response_fields(ANY),
        update(about[1], write).with_exists_check(super::exists),
        delete(about[2], remove),
    ]
}
const fn with_plugin_fields([read, write, delete]: [OperationHandler<Serve>; 3]) -> [OperationHandler<Serve>; 3] {
    [read, write.taking_other_fields(), delete]
}
const ROTATE_ROOT: OperationHandler<Serve> = update(
    "Rotates the password with which this server connects to the database.",
    serve!(creds::rotate_root, param(0)),
)
.risky("Only this server knows the new password. Programs that use the old one can no longer log in.");
const ANY: &[Field] = &[Field::new("*", FieldKind::Any, "The stored settings.")];

const USERNAME: Field = Field::new("username", FieldKind::Text, "Name of the database user.").main();
const PASSWORD: Field = Field::new("password", FieldKind::Text, "Password of the database user.").secret();
const DB_NAME: Field =
    Field::new("db_name", FieldKind::Text, "Name of the connection in this mount, not of the SQL database.")
        .main()
        .names_from("config");
const CREDENTIAL_TYPE: Field =
    Field::new("credential_type", FieldKind::Text, "`password`, the only type that the supported databases can use.")
        .defaults_to("password")
        .one_of(&["password"])
        .or_blank();
const CREDENTIAL_CONFIG: Field = Field::new(
    "credential_config",
    FieldKind::Map,
    "`password_policy`: name of the policy for new passwords; default: the connection's.",
);

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "config",
        about: "Connections to databases.",
        fields: PAGE,
        verbs: &[operations_for_list(
            "Lists the names of the connections.",
            serve!(fields::serve_list, value(config::CONFIGS), value("")),
        )[0]
        .daily("Connections")],
    },
    Endpoint {
        path: "config/{name}",
        about: "A connection to a database. Its user must have the right to create users.",
        fields: &[
            NAME,
            Field::new(
                "plugin_name",
                FieldKind::Text,
                "`postgresql-database-plugin` or `mysql-database-plugin`; as previews the same with `mongodb`, `redis` or `valkey`, \
                 and the name of an external plugin.",
            )
            .main()
            .names_from("/sys/plugins/catalog/database"),
            Field::new("plugin_version", FieldKind::Text, "Version of an external plugin."),
            Field::new("host", FieldKind::Text, "Host of Redis or Valkey."),
            Field::new("port", FieldKind::Integer, "Port of Redis or Valkey."),
            Field::new("tls", FieldKind::Flag, "Whether Redis or Valkey uses TLS; default: true at another host."),
            Field::new("insecure_tls", FieldKind::Flag, "Whether to skip the check of the certificate of Redis or Valkey."),
            Field::new("ca_cert", FieldKind::Text, "Trusted CA certificates for Redis or Valkey, PEM.").multiline().user_data(),
            Field::new("connection_url", FieldKind::Text, "URL or keywords, with `{{username}}` and `{{password}}`.")
                .main()
                .with_example("postgresql://{{username}}:{{password}}@db.example.com:5432/app"),
            USERNAME,
            Field::new("password", FieldKind::Text, "Password of the connection's user.").main().secret(),
            Field::new(
                "allowed_roles",
                FieldKind::List,
                "Roles that may use the connection; by default none. `*` stands for any text, as in `app-*`.",
            )
            .main()
            .with_example("*"),
            VERIFY,
            Field::new(
                "root_rotation_statements",
                FieldKind::List,
                "Statements that change the password of the connection's user.",
            )
            .multiline(),
            field_named(&fields::ROOT_ROTATION, "rotation_period"),
            field_named(&fields::ROOT_ROTATION, "rotation_schedule"),
            field_named(&fields::ROOT_ROTATION, "rotation_policy"),
            Field::new("tls_ca", FieldKind::Text, "Trusted CA certificates, PEM.").multiline().user_data(),
            Field::new("tls_certificate", FieldKind::Text, "Client certificate, PEM; may include its private key.")
                .multiline()
                .secret(),
            Field::new("private_key", FieldKind::Text, "Private key of the client certificate, PEM.")
                .multiline()
                .secret(),
            Field::new("tls_certificate_key", FieldKind::Text, "Client certificate and private key, PEM.")
                .multiline()
                .secret(),
            Field::new(
                "tls_server_name",
                FieldKind::Text,
                "Expected name in the server's certificate, if that is verified; default: the host name.",
            ),
            Field::new("tls_skip_verify", FieldKind::Flag, "Whether to skip the check of the server's certificate."),
            Field::new("password_policy", FieldKind::Text, "Name of the password policy for new passwords.")
                .names_from("/sys/policies/password"),
            Field::new(
                "password_authentication",
                FieldKind::Text,
                "`scram-sha-256` to send hashes of passwords to PostgreSQL, or `password`, the default.",
            )
            .one_of(&["password", "scram-sha-256"]).or_blank(),
            Field::new(
                "username_template",
                FieldKind::Text,
                "Template for names of new users, such as `{{.RoleName}}-{{random 10}}`.",
            ),
            Field::new(
                "max_open_connections",
                FieldKind::Integer,
                "Maximum number of open connections, at most 64; default 4.",
            ),
            Field::new(
                "max_idle_connections",
                FieldKind::Integer,
                "Maximum number of open connections that are not in use; default max_open_connections, below 0 for none.",
            ),
            Field::new(
                "max_connection_lifetime",
                FieldKind::Text,
                "How long a connection may be reused, such as `30s`; default: as long as it works.",
            ),
            Field::new("write_concern", FieldKind::Text, "Members of MongoDB that must confirm a change, as JSON; default: a majority.")
                .with_example(r#"{"wmode": "majority", "wtimeout": 5000}"#),
            no_effect!("connect_timeout", Text, "the timeouts are fixed"),
            no_effect!("socket_timeout", Text, "the timeouts are fixed"),
            no_effect!("server_selection_timeout", Text, "the timeouts are fixed"),
            Field::new(
                "disable_escaping",
                FieldKind::Flag,
                "Not needed: the values in connection_url are never escaped.",
            )
            .deprecated(),
        ],
        verbs: &with_plugin_fields(crud_operations(
            [
                "Returns the connection, without passwords.",
                "Creates the connection, or changes the given fields.",
                "Deletes the connection.",
            ],
            serve!(config::read, param(0)),
            serve!(config::write, param(0)),
            serve!(config::delete, param(0)),
        )),
    },
    Endpoint {
        path: "config/{name}/rotate-root",
        about: "Changes the password of a connection's user. Afterwards only this server knows the password.",
        fields: &[NAME],
        verbs: &[ROTATE_ROOT],
    },
    Endpoint {
        path: "rotate-root/{name}",
        about: "Changes the password of a connection's user. Afterwards only this server knows the password.",
        fields: &[NAME.names_from("config")],
        verbs: &[ROTATE_ROOT.journaled().daily("Rotate the root password")],
    },
    Endpoint {
        path: "reset/{name}",
        about: "Closes the open sessions of a connection. The next request opens a new one.",
        fields: &[NAME.names_from("config")],
        verbs: &[update("Closes the connection's open sessions.", serve!(config::reset, param(0)))],
    },
    Endpoint {
        path: "reload/{plugin_name}",
        about: "Closes the open sessions of all connections of a plugin. The next requests open new ones.",
        fields: &[Field::new("plugin_name", FieldKind::Text, "Name of the plugin, such as `mysql-database-plugin`.")],
        verbs: &[update("Closes the open sessions of the plugin's connections.", serve!(config::reload, param(0)))
            .with_response_fields(&[
                Field::new("connections", FieldKind::List, "Names of the connections."),
                Field::new("count", FieldKind::Integer, "Number of the connections."),
            ])],
    },
    Endpoint {
        path: "roles",
        about: "Roles for new database users.",
        fields: PAGE,
        verbs: &[operations_for_list(
            "Lists the names of the roles.",
            serve!(fields::serve_list, value(role::ROLES), value("")),
        )[0]
        .daily("Roles")],
    },
    Endpoint {
        path: "roles/{name}",
        about: "A role: describes the database users to create.",
        fields: &[
            NAME,
            DB_NAME,
            Field::new(
                "creation_statements",
                FieldKind::List,
                "Statements that create a user, with `{{name}}`, `{{password}}` and `{{expiration}}`. For MongoDB, JSON with `db` and `roles`.",
            )
            .main()
            .with_example("CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';")
            .multiline(),
            Field::new(
                "revocation_statements",
                FieldKind::List,
                "Statements that remove the user; the default depends on the database.",
            )
            .multiline(),
            Field::new(
                "renew_statements",
                FieldKind::List,
                "Statements that extend the user's expiry; the default depends on the database.",
            )
            .multiline(),
            no_effect!("rollback_statements", List, "after a failure, revocation_statements remove the user"),
            Field::new("default_ttl", FieldKind::Duration, "Duration of a lease; default: the mount's.").main(),
            Field::new(
                "max_ttl",
                FieldKind::Duration,
                "Maximum duration of a lease, with renewals; default: the mount's.",
            )
            .main(),
            // A role for keys is stored with a warning.
            CREDENTIAL_TYPE.checked_by_function(),
            CREDENTIAL_CONFIG,
        ],
        verbs: &crud_operations(
            ["Returns the role.", "Creates the role, or changes the given fields.", "Deletes the role."],
            serve!(role::read, param(0)),
            serve!(role::write, param(0)),
            serve!(role::delete, param(0)),
        ),
    },
    Endpoint {
        path: "creds/{name}",
        about: "Credentials of a new database user.",
        fields: &[NAME.names_from("roles")],
        verbs: &[read("Creates a database user with a lease.", serve!(creds::create_user, param(0)))
            .with_response_fields(&[USERNAME, PASSWORD])
            .daily("Get credentials")],
    },
    Endpoint {
        path: "static-roles",
        about: "Static roles: existing database users.",
        fields: PAGE,
        verbs: &[operations_for_list(
            "Lists the names of the static roles.",
            serve!(fields::serve_list, value(role::STATIC_ROLES), value("")),
        )[0]
        .daily("Static roles")],
    },
    Endpoint {
        path: "static-roles/{name}",
        about: "A static role: an existing database user whose password this server rotates.",
        fields: &[
            NAME,
            Field::unsupported("self_managed_password", "is not supported: the connection's user changes the password"),
            DB_NAME,
            USERNAME,
            Field::new(
                "rotation_period",
                FieldKind::Duration,
                "Time between two rotations of the password, at least 5 seconds.",
            )
            .main(),
            Field::new(
                "rotation_schedule",
                FieldKind::Text,
                "Instead of rotation_period: a `cron` schedule in UTC, such as `0 3 * * SAT`.",
            ),
            Field::new(
                "rotation_window",
                FieldKind::Duration,
                "How long after a scheduled time the rotation may still start, at least an hour; default: any time.",
            ),
            Field::new(
                "rotation_statements",
                FieldKind::List,
                "Statements that change the password, with `{{name}}` and `{{password}}`.",
            )
            .multiline(),
            CREDENTIAL_TYPE,
            CREDENTIAL_CONFIG,
        ],
        verbs: &crud_operations(
            [
                "Returns the static role, without its password.",
                "Creates the static role, or changes the given fields.",
                "Deletes the static role.",
            ],
            serve!(role::read_static_role, param(0)),
            serve!(role::write_static_role, param(0)),
            serve!(role::delete_static_role, param(0)),
        ),
    },
    Endpoint {
        path: "static-creds/{name}",
        about: "Credentials of a static role.",
        fields: &[NAME.names_from("static-roles")],
        verbs: &[read(
            "Returns the user name and the current password.",
            serve!(creds::read_static_credentials, param(0)),
        )
        .with_response_fields(&[
            USERNAME,
            PASSWORD,
            Field::new("last_vault_rotation", FieldKind::Moment, "Time of the last rotation."),
            Field::new("rotation_period", FieldKind::Integer, "Seconds between two rotations."),
            Field::new("rotation_schedule", FieldKind::Text, "Rotation schedule, if there is no period."),
            Field::new(
                "rotation_window",
                FieldKind::Integer,
                "Seconds after a scheduled time in which the rotation may start.",
            ),
            Field::new("ttl", FieldKind::Integer, "Seconds until the next rotation."),
        ])
        .daily("Show the password")],
    },
    Endpoint {
        path: "rotate-role/{name}",
        about: "Changes the password of a static role now.",
        fields: &[NAME.names_from("static-roles")],
        verbs: &[update(
            "Rotates the password of a static role's database user.",
            serve!(creds::rotate_static_role, param(0)),
        )
        .daily("Rotate a static role")
        .risky("Programs that use the old password can no longer log in.")],
    },
];
pub(super) const VERIFY: Field =
    Field::new("verify_connection", FieldKind::Flag, "Whether to log in to the database before storing; default true.")
        .defaults_to("true");

pub(super) const PATH_ALIASES: &[PathAlias] = &[alias("config/{name}/rotate-root", "rotate-root/{name}").extension()];
