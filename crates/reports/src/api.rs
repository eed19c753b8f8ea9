//! The endpoints below `sys/reports/`. All have the same form of answer, so a client shows each report in the same way.

use crate::{access, expiring, offboarding, unused};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_core::api::endpoint::{Endpoint, read, serve};

pub(crate) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "reports/access",
        about: "Who may use which paths, in this namespace and below. This is a preview.",
        fields: &[
            Field::new("path", FieldKind::Text, "A path, or a beginning of paths with `*` at its end.")
                .defaults_to("*"),
            AFTER,
        ],
        verbs: &[read("Returns a page with a row for each holder and rule.", serve!(access::report))
            .in_namespaces()
            .with_response_fields(&[COLUMNS, ROWS, NEXT, COMPLETE])],
    },
    Endpoint {
        path: "reports/unused",
        about: "The secrets, roles, policies and tokens without a recent use, in this namespace and below. This is a preview.",
        fields: &[
            Field::new("period", FieldKind::Duration, "The time without a use: 1 to 400 days.").defaults_to("2160h"),
            AFTER,
        ],
        verbs: &[read("Returns a page of objects whose status is `unused` or `unknown`.", serve!(unused::report))
            .in_namespaces()
            .with_response_fields(&[
                COLUMNS,
                ROWS,
                NEXT,
                COMPLETE,
                Field::new(
                    "counted_since",
                    FieldKind::Text,
                    "Since when no use was missed; empty if some may be missing now.",
                ),
            ])],
    },
    Endpoint {
        path: "reports/expiring",
        about: "The CAs, certificates, tokens, secret IDs and policies that end soon, in this namespace and below. This is a preview.",
        fields: &[
            Field::new("within", FieldKind::Duration, "The time from now in which they end.").defaults_to("720h"),
            AFTER,
        ],
        verbs: &[read("Returns a page of objects.", serve!(expiring::report))
            .in_namespaces()
            .with_response_fields(&[COLUMNS, ROWS, NEXT, COMPLETE])],
    },
    Endpoint {
        path: "reports/offboarding",
        about: "What an entity holds, has created and can read, in this namespace and below. This is a preview.",
        fields: &[Field::new("entity", FieldKind::Text, "Id or name of the entity."), AFTER],
        verbs: &[read(
            "Returns a page of steps: `end`, `review` or `rotate`. It changes nothing.",
            serve!(offboarding::report),
        )
        .in_namespaces()
        .with_response_fields(&[
            COLUMNS,
            ROWS,
            NEXT,
            COMPLETE,
            Field::new("entity", FieldKind::Any, "The `id`, `name` and `disabled` of the entity."),
        ])],
    },
];

const AFTER: Field = Field::new("after", FieldKind::Text, "The value `next` of the previous answer to the same token.");
const COLUMNS: Field = Field::new("columns", FieldKind::List, "The fields of a row, in the order for a table.");
const ROWS: Field = Field::new("rows", FieldKind::Any, "The rows. There may be none although `next` is set.");
const NEXT: Field = Field::new("next", FieldKind::Text, "The value `after` for the next request; empty at the end.");
const COMPLETE: Field =
    Field::new("complete", FieldKind::Flag, "False if objects were left out because the caller may not see them.");
