//! Endpoints of the identity mount.

use crate::api::endpoint::{Endpoint, Serve, delete, list, read, serve, update};
use crate::api::identity::{By, aliases, entities, groups};
use crate::backend::fields::KEYS;
use crate::logical::endpoint::Served;
use crate::logical::route::{Field, Kind};

const ID: Field = Field::new("id", Kind::Text, "Id of the entity, group or alias.");
const NAME: Field = Field::new("name", Kind::Text, "Name of the entity, group or alias.").ignores_case();
const METADATA: Field = Field::new("metadata", Kind::Map, "Metadata of the entity or group.");
const POLICIES: Field =
    Field::new("policies", Kind::List, "Policies that tokens of the entity or group have in addition to their own.");
const CANONICAL: Field = Field::new("canonical_id", Kind::Text, "Id of the entity or group that the alias belongs to.");
const ACCESSOR: Field = Field::new("mount_accessor", Kind::Text, "Accessor of the auth mount.");
const CREATED: Field = Field::new("creation_time", Kind::Text, "Time of the creation.");
const UPDATED: Field = Field::new("last_update_time", Kind::Text, "Time of the last change.");
const NAMESPACE: Field = Field::new("namespace_id", Kind::Text, "Always `root`.");
const INFO: Field = Field::new("key_info", Kind::Any, "Details of each object by id.");

const ENTITY: &[Field] =
    &[ID, NAME, METADATA, POLICIES, Field::new("disabled", Kind::Flag, "Whether tokens of the entity are refused.")];
const ENTITY_SHOWN: &[Field] = &[
    ID,
    NAME,
    METADATA,
    POLICIES,
    Field::new("aliases", Kind::Any, "Names of the entity at auth mounts."),
    Field::new("disabled", Kind::Flag, "Whether tokens of the entity are refused."),
    Field::new("direct_group_ids", Kind::List, "Ids of the groups that contain the entity directly."),
    Field::new("inherited_group_ids", Kind::List, "Ids of the groups that contain the entity through other groups."),
    Field::new("group_ids", Kind::List, "Ids of all groups that contain the entity."),
    Field::new("merged_entity_ids", Kind::List, "Ids of the entities that were merged into this one."),
    NAMESPACE,
    CREATED,
    UPDATED,
];
const ALIAS: &[Field] = &[
    ID,
    NAME,
    ACCESSOR,
    CANONICAL,
    Field::new("entity_id", Kind::Text, "Older name of `canonical_id`."),
    Field::new("custom_metadata", Kind::Map, "Metadata that operators set for the alias."),
];
const ALIAS_SHOWN: &[Field] = &[
    ID,
    NAME,
    ACCESSOR,
    CANONICAL,
    NAMESPACE,
    Field::new("custom_metadata", Kind::Map, "Metadata that operators set for the alias."),
    Field::new("local", Kind::Flag, "Always false."),
    Field::new("merged_from_canonical_ids", Kind::List, "Always null: see `merged_entity_ids` of the entity."),
    Field::new("mount_path", Kind::Text, "Path of the auth mount."),
    Field::new("mount_type", Kind::Text, "Type of the auth method."),
    Field::new("metadata", Kind::Map, "Metadata from the auth method at the last login."),
    CREATED,
    UPDATED,
];
const GROUP: &[Field] = &[
    ID,
    NAME,
    METADATA,
    POLICIES,
    Field::new("type", Kind::Text, "`internal`, or `external` if an auth method decides who is a member.")
        .one_of(&["internal", "external"]),
    Field::new("member_entity_ids", Kind::List, "Ids of the entities in the group.").user_data(),
    Field::new("member_group_ids", Kind::List, "Ids of the groups in the group."),
];
const GROUP_SHOWN: &[Field] = &[
    ID,
    NAME,
    METADATA,
    POLICIES,
    Field::new("type", Kind::Text, "Type of the group: `internal` or `external`."),
    Field::new("alias", Kind::Any, "Name of the group at an auth mount."),
    Field::new("member_entity_ids", Kind::List, "Ids of the entities in the group."),
    Field::new("member_group_ids", Kind::List, "Ids of the groups in the group."),
    Field::new("parent_group_ids", Kind::List, "Ids of the groups that contain this group."),
    Field::new("modify_index", Kind::Integer, "Always 1."),
    NAMESPACE,
    CREATED,
    UPDATED,
];

const fn one(answer: &'static [Field], show: Serve, change: Serve, remove: Serve) -> [Served<Serve>; 3] {
    [
        read("Returns the object.", show).answers(answer),
        update("Changes the given fields of the object.", change),
        delete("Deletes the object.", remove),
    ]
}

/// Creates an object, or changes the one that the body names.
const fn make(make: Serve) -> [Served<Serve>; 1] {
    [update("Creates an object, or changes the given fields of the one with this id or name.", make)
        .answers(MADE)
        .or_nothing()]
}

const fn all(serve: Serve) -> [Served<Serve>; 1] {
    [list("Lists all objects.", serve).answers(&[KEYS, INFO])]
}

const MADE: &[Field] =
    &[ID, NAME, CANONICAL, Field::new("aliases", Kind::Any, "Always null: a new entity has no aliases.")];

pub(crate) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "entity",
        about: "An entity, which represents a person or program.",
        fields: ENTITY,
        verbs: &make(serve!(entities::write_entity, By::Body)),
    },
    Endpoint {
        path: "entity/id",
        about: "All entities by id.",
        fields: &[],
        verbs: &all(serve!(entities::list_entities, false)),
    },
    Endpoint {
        path: "entity/id/{id}",
        about: "The entity with this id.",
        fields: ENTITY,
        verbs: &one(
            ENTITY_SHOWN,
            serve!(entities::read_entity, By::Id),
            serve!(entities::write_entity, By::Id),
            serve!(entities::delete_entity, By::Id),
        ),
    },
    Endpoint {
        path: "entity/name",
        about: "All entities by name.",
        fields: &[],
        verbs: &all(serve!(entities::list_entities, true)),
    },
    Endpoint {
        path: "entity/name/{name}",
        about: "The entity with this name.",
        fields: ENTITY,
        verbs: &one(
            ENTITY_SHOWN,
            serve!(entities::read_entity, By::Name),
            serve!(entities::write_entity, By::Name),
            serve!(entities::delete_entity, By::Name),
        ),
    },
    Endpoint {
        path: "entity/batch-delete",
        about: "Deletion of several entities.",
        fields: &[Field::new("entity_ids", Kind::List, "Ids of the entities.").user_data().required()],
        verbs: &[update("Deletes the entities.", serve!(entities::delete_entities))],
    },
    Endpoint {
        path: "entity/merge",
        about: "Merge of several entities into one.",
        fields: &[
            Field::new("from_entity_ids", Kind::List, "Ids of the entities to merge, which are deleted.").required(),
            Field::new("to_entity_id", Kind::Text, "Id of the entity that remains and gets their aliases and groups.")
                .required(),
            Field::new("force", Kind::Flag, "Ignored: a merge cannot lose MFA secrets."),
            Field::new(
                "conflicting_alias_ids_to_keep",
                Kind::List,
                "Ids of the aliases to keep if two entities have one at the same mount.",
            ),
        ],
        verbs: &[update("Merges the entities into one.", serve!(entities::merge))],
    },
    Endpoint {
        path: "entity-alias",
        about: "An alias: the name of an entity at an auth mount.",
        fields: ALIAS,
        verbs: &make(serve!(aliases::write_alias)),
    },
    Endpoint {
        path: "entity-alias/id",
        about: "All aliases of entities.",
        fields: &[],
        verbs: &all(serve!(aliases::list_aliases)),
    },
    Endpoint {
        path: "entity-alias/id/{id}",
        about: "The alias with this id.",
        fields: ALIAS,
        verbs: &one(
            ALIAS_SHOWN,
            serve!(aliases::read_alias),
            serve!(aliases::write_alias),
            serve!(aliases::delete_alias),
        ),
    },
    Endpoint {
        path: "group",
        about: "A group, which gives policies to its members.",
        fields: GROUP,
        verbs: &make(serve!(groups::write_group, By::Body)),
    },
    Endpoint {
        path: "group/id",
        about: "All groups by id.",
        fields: &[],
        verbs: &all(serve!(groups::list_groups, false)),
    },
    Endpoint {
        path: "group/id/{id}",
        about: "The group with this id.",
        fields: GROUP,
        verbs: &one(
            GROUP_SHOWN,
            serve!(groups::read_group, By::Id),
            serve!(groups::write_group, By::Id),
            serve!(groups::delete_group, By::Id),
        ),
    },
    Endpoint {
        path: "group/name",
        about: "All groups by name.",
        fields: &[],
        verbs: &all(serve!(groups::list_groups, true)),
    },
    Endpoint {
        path: "group/name/{name}",
        about: "The group with this name.",
        fields: GROUP,
        verbs: &one(
            GROUP_SHOWN,
            serve!(groups::read_group, By::Name),
            serve!(groups::write_group, By::Name),
            serve!(groups::delete_group, By::Name),
        ),
    },
    Endpoint {
        path: "group-alias",
        about: "A group alias: the name of an external group at an auth mount.",
        fields: ALIAS,
        verbs: &make(serve!(groups::write_group_alias)),
    },
    Endpoint {
        path: "group-alias/id",
        about: "All aliases of groups.",
        fields: &[],
        verbs: &all(serve!(groups::list_group_aliases)),
    },
    Endpoint {
        path: "group-alias/id/{id}",
        about: "The alias with this id.",
        fields: ALIAS,
        verbs: &one(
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
        verbs: &[update("Returns the entity.", serve!(entities::look_up_entity)).answers(ENTITY_SHOWN).or_nothing()],
    },
    Endpoint {
        path: "lookup/group",
        about: "Lookup of a group by id, name or alias.",
        fields: LOOKUP,
        verbs: &[update("Returns the group.", serve!(groups::look_up_group)).answers(GROUP_SHOWN).or_nothing()],
    },
];

const LOOKUP: &[Field] = &[
    ID,
    NAME,
    Field::new("alias_id", Kind::Text, "Id of an alias."),
    Field::new("alias_name", Kind::Text, "Name of an alias; needs `alias_mount_accessor`."),
    Field::new("alias_mount_accessor", Kind::Text, "Accessor of the alias's auth mount."),
];
