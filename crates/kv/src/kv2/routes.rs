use super::{data, metadata, read_config, versions, write_config};
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::fields::{AFTER, KEYS, LIMIT};
use holdfast_backend::logical::endpoint::{delete, list, patch, read, scan, update};
use holdfast_backend::logical::marks::Recovery;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::policy::aliases::{PathAlias, alias};

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "config",
        about: "Settings that apply to all keys of the mount.",
        fields: &[MAX_VERSIONS, CAS_REQUIRED, META_CAS_REQUIRED, DELETE_AFTER],
        verbs: &[
            read("Returns the settings of the mount.", serve!(read_config)).any_node().with_response_fields(&[
                MAX_VERSIONS,
                CAS_REQUIRED,
                META_CAS_REQUIRED,
                DELETE_AFTER_SHOWN,
            ]),
            update("Changes the given settings of the mount.", serve!(write_config)),
        ],
    },
    Endpoint {
        path: "data/{path...}",
        about: "Versions of a secret's data.",
        fields: &[
            Field::new("data", FieldKind::Any, "The object to store, or the JSON merge patch.")
                .user_data()
                .required_with(data::NO_DATA),
            Field::new(
                "options",
                FieldKind::Any,
                "An object with \"cas\": the write succeeds only if \"cas\" is the number of the latest version, or 0 \
                 if there is none.",
            ),
            VERSION,
        ],
        verbs: &[
            read("Returns a version of the secret; by default the latest.", serve!(data::read, param(0)))
                .inline()
                .reads_snapshots()
                .with_response_fields(&[SECRET, VERSION_METADATA])
                .any_node(),
            update("Writes a new version of the secret.", serve!(data::write, param(0)))
                .inline()
                .recovers(Recovery::Object)
                .with_exists_check(metadata::exists)
                .with_response_fields(VERSION_ANSWER),
            patch("Writes a new version: the latest with a JSON merge patch applied.", serve!(data::patch, param(0)))
                .inline()
                .with_response_fields(VERSION_ANSWER),
            delete("Deletes the latest version. It can be restored.", serve!(versions::delete_latest, param(0)))
                .inline(),
        ],
    },
    Endpoint {
        path: "delete/{path...}",
        about: "Deletes versions of a secret. Their data is kept, so they can be restored.",
        fields: &[VERSIONS],
        verbs: &[
            update("Deletes the versions. They can be restored.", serve!(versions::delete, param(0))).frees_space()
        ],
    },
    Endpoint {
        path: "undelete/{path...}",
        about: "Restores deleted versions of a secret.",
        fields: &[VERSIONS],
        verbs: &[update("Restores the given versions.", serve!(versions::undelete, param(0)))],
    },
    Endpoint {
        path: "destroy/{path...}",
        about: "Destroys versions of a secret. They cannot be restored.",
        fields: &[VERSIONS.required_with("no version number provided")],
        verbs: &[update("Destroys the data of the given versions.", serve!(versions::destroy, param(0))).frees_space()],
    },
    Endpoint {
        path: "metadata/{path...}",
        about: "Settings, custom metadata and versions of a secret; lists of secrets.",
        fields: &[
            MAX_VERSIONS,
            CAS_REQUIRED,
            META_CAS_REQUIRED,
            Field::new(
                "metadata_cas",
                FieldKind::Integer,
                "The change succeeds only if the metadata was changed this many times; 0 if it does not exist.",
            ),
            DELETE_AFTER,
            CUSTOM,
            Field::new(
                "exclude_deleted",
                FieldKind::Flag,
                "Leaves secrets whose latest version is deleted out of a list.",
            ),
            AFTER,
            LIMIT,
        ],
        verbs: &[
            read("Returns the settings, custom metadata and versions of the secret.", serve!(metadata::read, param(0)))
                .reads_snapshots()
                .with_response_fields(METADATA_ANSWER)
                .any_node(),
            update(
                "Changes settings and replaces the custom metadata; creates the secret if it does not exist.",
                serve!(metadata::write, param(0)),
            )
            .with_exists_check(metadata::exists),
            patch("Changes settings and custom metadata by a JSON merge patch.", serve!(metadata::patch, param(0))),
            delete(
                "Deletes the secret with all its versions. They cannot be restored.",
                serve!(metadata::delete, param(0)),
            ),
            list("Lists secrets and folders.", serve!(metadata::list, param(0)))
                .reads_snapshots()
                .with_response_fields(&[KEYS])
                .any_node(),
            scan("Lists the secrets of a folder and its subfolders.", serve!(metadata::scan, param(0)))
                .reads_snapshots()
                .with_response_fields(&[KEYS])
                .any_node(),
        ],
    },
    Endpoint {
        path: "detailed-metadata/{path...}",
        about: "Lists secrets with their metadata.",
        fields: &[AFTER, LIMIT],
        verbs: &[
            list("Lists secrets and folders, with metadata.", serve!(metadata::list_detailed, param(0)))
                .with_response_fields(&[KEYS, KEY_INFO])
                .any_node(),
            scan(
                "Lists the secrets of a folder and its subfolders, with metadata.",
                serve!(metadata::scan_detailed, param(0)),
            )
            .with_response_fields(&[KEYS, KEY_INFO])
            .any_node(),
        ],
    },
    Endpoint {
        path: "subkeys/{path...}",
        about: "The structure of a secret, without its values.",
        fields: &[
            VERSION,
            Field::new("depth", FieldKind::Integer, "Number of levels to return; 0, the default, returns all."),
        ],
        verbs: &[read("Returns a version with null for each value.", serve!(data::subkeys, param(0)))
            .reads_snapshots()
            .any_node()
            .with_response_fields(&[
                Field::new("subkeys", FieldKind::Any, "The object without its values."),
                VERSION_METADATA,
            ])],
    },
];

const KEY_INFO: Field =
    Field::new("key_info", FieldKind::Any, "The metadata of each secret, by name; an empty object for a folder.");
const MAX_VERSIONS: Field = Field::new(
    "max_versions",
    FieldKind::Integer,
    "Number of versions to keep: the larger of the mount's and the secret's number, or 10 if both are 0.",
);
const CAS_REQUIRED: Field = Field::new("cas_required", FieldKind::Flag, "Whether each write must give \"cas\".");
const META_CAS_REQUIRED: Field = Field::new(
    "metadata_cas_required",
    FieldKind::Flag,
    "Whether each change of the metadata must give \"metadata_cas\".",
);
const DELETE_AFTER: Field = Field::new(
    "delete_version_after",
    FieldKind::Duration,
    "Time after which a version is deleted: the shorter of the mount's and the secret's time. 0 is never. A negative \
     time of the mount turns this off for all its secrets.",
);
const DELETE_AFTER_SHOWN: Field = Field::new(
    "delete_version_after",
    FieldKind::Text,
    "Time after which a version is deleted, such as 720h0m0s; 0s is never.",
);
const CUSTOM: Field = Field::new(
    "custom_metadata",
    FieldKind::Map,
    "At most 64 pairs of texts. A name has at most 128 bytes, a value 512.",
);
const VERSION: Field =
    Field::new("version", FieldKind::Integer, "Number of the version to read; 0, the default, is the latest.");
const VERSIONS: Field =
    Field::new("versions", FieldKind::List, "Numbers of the versions.").required_with("No version number provided");
const SECRET: Field = Field::new("data", FieldKind::Any, "The object; null if the version is deleted.");
const VERSION_METADATA: Field = Field::new("metadata", FieldKind::Any, "Metadata of this version.");

/// Metadata of a new version.
const VERSION_ANSWER: &[Field] = &[
    CREATED,
    Field::new("custom_metadata", FieldKind::Map, "Custom metadata of the secret, or null."),
    Field::new(
        "deletion_time",
        FieldKind::Text,
        "Time when the version was deleted or will be (RFC 3339); empty for never.",
    ),
    Field::new("destroyed", FieldKind::Flag, "Whether the version was destroyed."),
    Field::new("version", FieldKind::Integer, "Number of the version."),
];

const METADATA_ANSWER: &[Field] = &[
    CREATED,
    Field::new("updated_time", FieldKind::Text, "Time of the last change (RFC 3339)."),
    Field::new("current_version", FieldKind::Integer, "Number of the latest version; 0 if there is none."),
    Field::new(
        "oldest_version",
        FieldKind::Integer,
        "Number of the oldest version; 0 until the limit of versions is reached.",
    ),
    Field::new("current_metadata_version", FieldKind::Integer, "Number of changes of the metadata."),
    Field::new("versions", FieldKind::Any, "Metadata of each version, by number, with `created_by` and `deleted_by`."),
    Field::new("last_updated_by", FieldKind::Any, "Client that last wrote, deleted or restored a version."),
    MAX_VERSIONS,
    CAS_REQUIRED,
    META_CAS_REQUIRED,
    DELETE_AFTER_SHOWN,
    CUSTOM,
];

const CREATED: Field = Field::new("created_time", FieldKind::Text, "Creation time (RFC 3339).");

pub(super) const PATH_ALIASES: &[PathAlias] =
    &[alias("detailed-metadata/{path...}", "metadata/{path...}").extension().listing_objects()];
