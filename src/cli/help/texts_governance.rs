//! Descriptions and examples of the commands for approvals, temporary access, reports and offboarding.

use super::texts::{CommandHelp, help_entry};

pub(super) const GOVERNANCE: &[CommandHelp] = &[
    help_entry(
        "access",
        "This command groups the subcommands for memberships in a group that end by themselves. They are a preview.",
        &[
            ("Join a group for an hour", "access grant -reason=incident oncall"),
            ("See who is in it", "access list oncall"),
        ],
    ),
    help_entry(
        "access grant",
        "Makes an entity, by default your own, a member of a group for at most 90 days. Its tokens get and lose the group's \
         policies at once. If the policy demands approval, this is a request for access. This is a preview.",
        &[
            ("For yourself", "access grant -reason=incident oncall"),
            ("For a colleague", "access grant -ttl=8h -reason=audit finance ann"),
        ],
    ),
    help_entry(
        "access list",
        "Lists the temporary members of a group, with their ends and reasons. This is a preview.",
        &[("List them", "access list oncall")],
    ),
    help_entry(
        "access revoke",
        "Ends a temporary membership before its time. This is a preview.",
        &[("End one", "access revoke oncall ann")],
    ),
    help_entry(
        "approval",
        "This command groups the subcommands for requests that a policy's control_group lets wait. After the approvals, the \
         requester runs the request with `unwrap`. They are a preview.",
        &[("See what waits", "approval list"), ("Approve a request", "approval approve 9793c9b3")],
    ),
    help_entry(
        "approval approve",
        "Adds the approval of your entity. The token needs update on sys/control-group/authorize. This is a preview.",
        &[("Approve a request", "approval approve 9793c9b3")],
    ),
    help_entry(
        "approval deny",
        "Ends a request that you have made or can approve, even if it is approved already. This is a preview.",
        &[("Deny a request", "approval deny 9793c9b3")],
    ),
    help_entry(
        "approval list",
        "Lists the waiting requests of this namespace that you have made or can approve. This is a preview.",
        &[("List them", "approval list")],
    ),
    help_entry(
        "approval show",
        "Prints a waiting request with its fields, which may be secrets. This is a preview.",
        &[("Show a request", "approval show 9793c9b3")],
    ),
    help_entry(
        "offboard",
        "Disables an entity, given by name or id, and ends its tokens with their leases. Lists the orphan tokens and secret IDs \
         that the person has created, and then the paths whose secrets the person could read. This is a preview.\n\
         The exit code is 2 if a credential could not be ended, and 4 if your policies hide some.",
        &[
            ("See what would happen", "offboard -dry-run ann"),
            ("Take all access", "offboard ann"),
            ("Also end what the person has created", "offboard -end-created ann"),
        ],
    ),
    help_entry(
        "policy diff",
        "Prints the difference between two versions of a policy, by default its latest change. This is a preview.",
        &[("The latest change", "policy diff app"), ("All changes since a version", "policy diff -from=3 app")],
    ),
    help_entry(
        "policy history",
        "Lists the last 20 versions of a policy with their times and authors, also after its deletion. Without a name, it lists \
         the deleted policies. This is a preview.",
        &[("Who has changed it", "policy history app"), ("The deleted policies", "policy history")],
    ),
    help_entry(
        "policy rollback",
        "Writes an earlier version of a policy as the next one, and prints the difference. It needs the right to write the \
         policy. A present expiration stays. This is a preview.",
        &[
            ("Undo the latest change or the deletion", "policy rollback app"),
            ("Look first", "policy rollback -version=3 -dry-run app"),
        ],
    ),
    help_entry(
        "report",
        "This command groups the reports for auditors. Each covers the namespace and those below it, and prints a table, CSV or \
         JSON. They are a preview.\n\
         The exit code is 4 if your policies hide objects from the report.",
        &[
            ("Who may read production", "report access secret/data/prod/*"),
            ("For a spreadsheet", "report unused -format=csv"),
        ],
    ),
    help_entry(
        "report access",
        "Prints a row for each policy, role, group or entity and each of its rules that reaches PATH. A * at the end of PATH \
         stands for all paths that begin like it. A row with \"deny\" excepts its path from a wider row. This is a preview.",
        &[("Everything", "report access -format=csv"), ("One folder", "report access secret/data/prod/*")],
    ),
    help_entry(
        "report expiring",
        "Lists the CAs, certificates, tokens, secret IDs and policies that end soon, the earliest first. This is a preview.",
        &[
            ("In the next 30 days", "report expiring"),
            ("Only certificates", "report expiring -within=90d -kind=ca,certificate"),
        ],
    ),
    help_entry(
        "report unused",
        "Lists the secrets, roles, policies and tokens without a use in a period. The status is \"unknown\" if uses may have \
         been missed in that period, as after a crash or a restore. This is a preview.",
        &[
            ("In the last 90 days", "report unused"),
            ("Secrets in the last year", "report unused -for=365d -kind=secret"),
        ],
    ),
];
