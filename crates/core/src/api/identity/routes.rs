//! Endpoints of the identity mount.

use crate::api::endpoint::{Endpoint, HandlerFunctions, delete, list, read, serve, update};
use crate::api::identity::{LookupBy, aliases, entities, groups};
use holdfast_backend::fields::KEYS;
use holdfast_backend::logical::endpoint::OperationHandler;
use holdfast_backend::logical::route::{Field, FieldKind, joined};
use holdfast_node::identity::alias_search::AliasOwner;

const ID: Field = Field::new("id", FieldKind::Text, "Id of the entity, group or alias.").trimmed();
const NAME: Field = Field::new("name", FieldKind::Text, "Name of the entity, group or alias.").main().ignores_case();
const METADATA: Field = Field::new("metadata", FieldKind::Map, "Metadata of the entity or group.").main();
const POLICIES: Field = Field::new(
    "policies",
    FieldKind::List,
    "Policies that tokens of the entity or group have in addition to their own.",
)
.main()
.names_from("/sys/policies/acl");
const CANONICAL: Field =
    Field::new("canonical_id", FieldKind::Text, "Id of the entity or group that the alias belongs to.").main();
const ACCESSOR: Field = Field::new("mount_accessor", FieldKind::Text, "Accessor of the auth mount.").main();
const IGNORE_CASE: Field =
    Field::new("ignore_case", FieldKind::Flag, "Whether a name without an exact alias finds one in another case.")
        .main();
const CREATED: Field = Field::new("creation_time", FieldKind::Text, "Time of the creation.");
const UPDATED: Field = Field::new("last_update_time", FieldKind::Text, "Time of the last change.");
const NAMESPACE: Field = Field::new("namespace_id", FieldKind::Text, "Id of the namespace.");
const INFO: Field = Field::new("key_info", FieldKind::Any, "Details of each object by id.");

const ENTITY: &[Field] = &[
    ID,
    NAME,
    METADATA,
    POLICIES,
    Field::new("disabled", FieldKind::Flag, "Whether tokens of the entity are refused.").main(),
];
const ENTITY_SHOWN: &[Field] = &[
    ID,
    NAME,
    METADATA,
    POLICIES,
    Field::new("aliases", FieldKind::Any, "Names of the entity at auth mounts."),
    Field::new("disabled", FieldKind::Flag, "Whether tokens of the entity are refused."),
    Field::new("direct_group_ids", FieldKind::List, "Ids of the groups that contain the entity directly.")
        .names_from("group/id"),
    Field::new(
        "inherited_group_ids",
        FieldKind::List,
        "Ids of the groups that contain the entity through other groups.",
    )
    .names_from("group/id"),
    Field::new("group_ids", FieldKind::List, "Ids of all groups that contain the entity.").names_from("group/id"),
    Field::new("merged_entity_ids", FieldKind::List, "Ids of the entities that were merged into this one."),
    NAMESPACE,
    CREATED,
    UPDATED,
];
const ALIAS: &[Field] = &alias_fields("entity-alias/id", "entity/id");
const GROUP_ALIAS: &[Field] = &alias_fields("group-alias/id", "group/id");
const fn alias_fields(aliases: &'static str, owners: &'static str) -> [Field; 6] {
    [
        ID.names_from(aliases),
        NAME,
        ACCESSOR,
        CANONICAL.names_from(owners),
        Field::new("entity_id", FieldKind::Text, "Older name of `canonical_id`.").deprecated(),
        Field::new("custom_metadata", FieldKind::Map, "Metadata that operators set for the alias."),
    ]
}
const ALIAS_SHOWN: &[Field] = &[
    ID,
    NAME,
    ACCESSOR,
    CANONICAL,
    NAMESPACE,
    Field::new("custom_metadata", FieldKind::Map, "Metadata that operators set for the alias."),
    Field::new("local", FieldKind::Flag, "Always false.").deprecated(),
    Field::new("merged_from_canonical_ids", FieldKind::List, "Always null: see `merged_entity_ids` of the entity."),
    Field::new("mount_path", FieldKind::Text, "Path of the auth mount."),
    Field::new("mount_type", FieldKind::Text, "Type of the auth method."),
    Field::new("metadata", FieldKind::Map, "Metadata from the auth method at the last login."),
    CREATED,
    UPDATED,
];
const GROUP: &[Field] = &[
    ID,
    NAME,
    METADATA,
    POLICIES,
    Field::new("type", FieldKind::Text, "`internal`, or `external` if an auth method decides who is a member.")
        .main()
        .defaults_to("internal")
        .one_of(&["internal", "external"])
        .or_blank()
        .refused_with("invalid group type {:?}"),
    Field::new("member_entity_ids", FieldKind::List, "Ids of the entities in the group.")
        .main()
        .names_from("entity/id")
        .user_data(),
    Field::new("member_group_ids", FieldKind::List, "Ids of the groups in the group.").names_from("group/id"),
    Field::new("if_last_update_time", FieldKind::Text, "Write only if the group still has this `last_update_time`."),
];
const GROUP_SHOWN: &[Field] = &[
    ID,
    NAME,
    METADATA,
    POLICIES,
    Field::new("type", FieldKind::Text, "Type of the group: `internal` or `external`."),
    Field::new("alias", FieldKind::Any, "Name of the group at an auth mount."),
    Field::new("member_entity_ids", FieldKind::List, "Ids of the entities in the group."),
    Field::new("member_group_ids", FieldKind::List, "Ids of the groups in the group."),
    Field::new("temporary_members", FieldKind::Any, super::temporary::MEMBERS),
    Field::new("parent_group_ids", FieldKind::List, "Ids of the groups that contain this group.")
        .names_from("group/id"),
    Field::new("modify_index", FieldKind::Integer, "Always 1.").deprecated(),
    NAMESPACE,
    CREATED,
    UPDATED,
];

const fn crud_operations(
    answer: &'static [Field],
    show: HandlerFunctions,
    change: HandlerFunctions,
    remove: HandlerFunctions,
) -> [OperationHandler<HandlerFunctions>; 3] {
    [
        read("Returns the object.", show).with_response_fields(answer).any_node(),
        update("Changes the given fields of the object.", change),
        delete("Deletes the object.", remove),
    ]
}

/// Creates an object, or changes the one that the body names.
const fn create_operations(make: HandlerFunctions) -> [OperationHandler<HandlerFunctions>; 1] {
    [update("Creates the object, or changes it if it exists.", make).with_response_fields(MADE).may_be_empty()]
}

const fn list_operations(serve: HandlerFunctions) -> [OperationHandler<HandlerFunctions>; 1] {
    [list("Lists all objects.", serve).with_response_fields(&[KEYS, INFO])]
}

const MADE: &[Field] =
    &[ID, NAME, CANONICAL, Field::new("aliases", FieldKind::Any, "Always null: a new entity has no aliases.")];

const ALIASES: Endpoint = Endpoint {
    path: "entity-alias",
    about: "An alias: the name of an entity at an auth mount.",
    fields: ALIAS,
    verbs: &create_operations(serve!(aliases::write_alias)),
};
const ALIAS_IDS: Endpoint = Endpoint {
    path: "entity-alias/id",
    about: "All aliases of entities.",
    fields: &[],
    verbs: &list_operations(serve!(aliases::list_aliases, value(AliasOwner::Entity))),
};
const ALIAS_BY_ID: Endpoint = Endpoint {
    path: "entity-alias/id/{id}",
    about: "An alias: it connects a name at an auth mount with an entity.",
    fields: ALIAS,
    verbs: &crud_operations(
        ALIAS_SHOWN,
        serve!(aliases::read_alias),
        serve!(aliases::write_alias),
        serve!(aliases::delete_alias),
    ),
};
const OLDER_ALIAS_PATH: &str = "An older name of the same path below `entity-alias`.";
const PERSONA: &[Field] =
    joined![ALIAS, &[Field::unsupported("metadata", "only logins set this metadata: use custom_metadata")]];

pub(crate) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "entity",
        about: "An entity, which represents a person or program.",
        fields: ENTITY,
        verbs: &create_operations(serve!(entities::write_entity, value(LookupBy::Body))),
    },
    Endpoint {
        path: "entity/id",
        about: "All entities by id.",
        fields: &[],
        verbs: &list_operations(serve!(entities::list_entities, value(false))),
    },
    Endpoint {
        path: "entity/id/{id}",
        about: "The entity with this id.",
        fields: ENTITY,
        verbs: &crud_operations(
            ENTITY_SHOWN,
            serve!(entities::read_entity, value(LookupBy::Id)),
            serve!(entities::write_entity, value(LookupBy::Id)),
            serve!(entities::delete_entity, value(LookupBy::Id)),
        ),
    },
    Endpoint {
        path: "entity/name",
        about: "All entities by name.",
        fields: &[],
        verbs: &[list_operations(serve!(entities::list_entities, value(true)))[0].daily("Entities")],
    },
    Endpoint {
        path: "entity/name/{name...}",
        about: "An entity: one person or program, with its policies and its logins.",
        fields: ENTITY,
        verbs: &crud_operations(
            ENTITY_SHOWN,
            serve!(entities::read_entity, value(LookupBy::Name)),
            serve!(entities::write_entity, value(LookupBy::Name)),
            serve!(entities::delete_entity, value(LookupBy::Name)),
        ),
    },
    Endpoint {
        path: "entity/batch-delete",
        about: "Deletion of several entities.",
        fields: &[Field::new("entity_ids", FieldKind::List, "Ids of the entities.")
            .trimmed()
            .user_data()
            .required_with("missing entity ids to delete")],
        verbs: &[update("Deletes the entities.", serve!(entities::delete_entities))
            .risky("The entities and their aliases are deleted.")],
    },
    Endpoint {
        path: "entity/merge",
        about: "Merge of several entities into one.",
        fields: &[
            Field::new("from_entity_ids", FieldKind::List, "Ids of the entities to merge, which are deleted.")
                .required_with("missing entity ids to merge from"),
            Field::new(
                "to_entity_id",
                FieldKind::Text,
                "Id of the entity that remains and gets their aliases and groups.",
            )
            .required(),
            Field::new("force", FieldKind::Flag, "Ignored: a merge cannot lose MFA secrets.").deprecated(),
            Field::new(
                "conflicting_alias_ids_to_keep",
                FieldKind::List,
                "Ids of the aliases to keep if two entities have one at the same mount.",
            ),
        ],
        verbs: &[update("Merges the entities into one.", serve!(entities::merge_entities))
            .risky("The merged entities are deleted. This cannot be undone.")],
    },
    Endpoint { verbs: &[ALIASES.verbs[0].daily("Add an alias to an entity")], ..ALIASES },
    Endpoint { verbs: &[ALIAS_IDS.verbs[0].daily("Entity aliases")], ..ALIAS_IDS },
    ALIAS_BY_ID,
    Endpoint {
        path: "entity-alias/matching",
        about: "How logins at an auth mount find the aliases of entities and groups.",
        fields: &[ACCESSOR.required(), IGNORE_CASE.required()],
        verbs: &[
            read("Returns the setting, and the aliases that differ only in case.", serve!(aliases::read_matching))
                .with_response_fields(&[
                    IGNORE_CASE,
                    Field::new("ignore_group_case", FieldKind::Flag, "Whether the groups of a login ignore case."),
                    Field::new("entity_twins", FieldKind::Any, "Up to 1,000 sets of entity ids with such aliases."),
                    Field::new("group_twins", FieldKind::Any, "Up to 1,000 sets of group ids with such aliases."),
                ]),
            update("Changes the setting.", serve!(aliases::write_matching))
                .sudo()
                .risky("Logins may get another entity and other groups than before."),
        ],
    },
    Endpoint { path: "alias", about: OLDER_ALIAS_PATH, ..ALIASES },
    Endpoint { path: "alias/id", about: OLDER_ALIAS_PATH, ..ALIAS_IDS },
    Endpoint { path: "alias/id/{id}", about: OLDER_ALIAS_PATH, ..ALIAS_BY_ID },
    Endpoint { path: "persona", about: OLDER_ALIAS_PATH, fields: PERSONA, ..ALIASES },
    Endpoint { path: "persona/id", about: OLDER_ALIAS_PATH, ..ALIAS_IDS },
    Endpoint { path: "persona/id/{id}", about: OLDER_ALIAS_PATH, fields: PERSONA, ..ALIAS_BY_ID },
    Endpoint {
        path: "group",
        about: "A group, which gives policies to its members.",
        fields: GROUP,
        verbs: &create_operations(serve!(groups::write_group, value(LookupBy::Body))),
    },
    Endpoint {
        path: "group/id",
        about: "All groups by id.",
        fields: &[],
        verbs: &list_operations(serve!(groups::list_groups, value(false))),
    },
    Endpoint {
        path: "group/id/{id}",
        about: "The group with this id.",
        fields: GROUP,
        verbs: &crud_operations(
            GROUP_SHOWN,
            serve!(groups::read_group, value(LookupBy::Id)),
            serve!(groups::write_group, value(LookupBy::Id)),
            serve!(groups::delete_group, value(LookupBy::Id)),
        ),
    },
    Endpoint {
        path: "group/name",
        about: "All groups by name.",
        fields: &[],
        verbs: &[list_operations(serve!(groups::list_groups, value(true)))[0].daily("Groups")],
    },
    Endpoint {
        path: "group/name/{name...}",
        about: "A group: it gives its policies to entities and to other groups.",
        fields: GROUP,
        verbs: &crud_operations(
            GROUP_SHOWN,
            serve!(groups::read_group, value(LookupBy::Name)),
            serve!(groups::write_group, value(LookupBy::Name)),
            serve!(groups::delete_group, value(LookupBy::Name)),
        ),
    },
    Endpoint {
        path: "group-alias",
        about: "A group alias: the name of an external group at an auth mount.",
        fields: GROUP_ALIAS,
        verbs: &[create_operations(serve!(groups::write_group_alias))[0].daily("Add an alias to a group")],
    },
    Endpoint {
        path: "group-alias/id",
        about: "All aliases of groups.",
        fields: &[],
        verbs: &[list_operations(serve!(aliases::list_aliases, value(AliasOwner::Group)))[0].daily("Group aliases")],
    },
    Endpoint {
        path: "group-alias/id/{id}",
        about: "An alias: it connects a group of an auth mount, such as LDAP, with an external group.",
        fields: GROUP_ALIAS,
        verbs: &crud_operations(
            ALIAS_SHOWN,
            serve!(groups::read_group_alias),
            serve!(groups::write_group_alias),
            serve!(groups::delete_group_alias),
        ),
    },
    Endpoint {
        path: "lookup/entity",
        about: "Lookup of an entity by id, name or alias.",
        fields: LOOKUP,
        verbs: &[update("Returns the entity.", serve!(entities::look_up_entity))
            .read_only()
            .with_response_fields(ENTITY_SHOWN)
            .may_be_empty()],
    },
    Endpoint {
        path: "lookup/group",
        about: "Lookup of a group by id, name or alias.",
        fields: LOOKUP,
        verbs: &[update("Returns the group.", serve!(groups::look_up_group))
            .read_only()
            .with_response_fields(GROUP_SHOWN)
            .may_be_empty()],
    },
];

const LOOKUP: &[Field] = &[
    ID,
    NAME,
    Field::new("alias_id", FieldKind::Text, "Id of an alias."),
    Field::new("alias_name", FieldKind::Text, "Name of an alias; needs `alias_mount_accessor`."),
    Field::new("alias_mount_accessor", FieldKind::Text, "Accessor of the alias's auth mount."),
];
